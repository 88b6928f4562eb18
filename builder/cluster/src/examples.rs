//! Descriptions of clusters for labs, and to begin with.

pub const DEMO: &str = include_str!("../../../profiles/examples/demo.toml");
pub const POOL: &str = include_str!("../../../profiles/examples/pool.toml");
pub const SINGLE: &str = include_str!("../../../profiles/examples/single.toml");
pub const THREE: &str = include_str!("../../../profiles/examples/three.toml");
pub const STACKED: &str = include_str!("../../../profiles/examples/stacked.toml");
pub const HA: &str = include_str!("../../../profiles/examples/ha.toml");

/// Parses a description that uses only the roles and add-ons that ship with Slipway.
pub fn plan(description: &str) -> anyhow::Result<crate::Plan> {
    Ok(crate::Plan::parse(description, &images::profile::Catalog::shipped()?)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use jiff::Timestamp;
    use machine_config::MachineConfig;

    use crate::description::parse_shipped;
    use crate::{Secrets, files, issue};

    #[test]
    fn each_example_gives_configs_with_the_oldest_safe_schema() {
        let directory = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../profiles/examples"));
        for path in
            fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file())
        {
            let mut plan = parse_shipped(&fs::read_to_string(&path).unwrap()).unwrap();
            files::read(directory, &mut plan).unwrap();
            let secrets = Secrets::generate(&plan, Timestamp::now()).unwrap();
            let config = issue::configs(&plan, &secrets, 1, Timestamp::now()).unwrap().pop().unwrap();
            let schema = match plan.name.as_str() {
                "office" | "racks" => 3,
                "cilium" => 2,
                "shop" | "aws" | "dual-stack" | "ipv6" => 5,
                _ => 1,
            };
            assert_eq!(config.schema, schema, "{path:?}");
            assert_eq!(MachineConfig::parse(&toml::to_string(&config).unwrap()).unwrap(), config);
        }
    }
}
