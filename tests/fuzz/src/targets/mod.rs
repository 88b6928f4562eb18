//! One file per target. A target panics if the parser does, or if the result is wrong.

mod authenticode;
mod control;
mod dhcp;
mod dhcpv6;
mod disk;
mod disk_formats;
mod dns;
mod http;
mod iso9660;
mod netboot;
mod notify;
mod overlay;
mod pipe;
mod reply;
mod request;
mod spec;
mod tang;
mod vip_connections;

#[derive(Debug)]
pub struct Target {
    /// The same as the name of the file.
    pub name: &'static str,
    pub run: fn(&[u8]),
    /// Valid inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

macro_rules! targets {
    ($($name:ident)*) => {
        pub const TARGETS: &[Target] =
            &[$(Target { name: stringify!($name), run: $name::run, seeds: $name::seeds },)*];
    };
}

targets! { authenticode control dhcp dhcpv6 disk disk_formats dns http iso9660 netboot notify overlay pipe reply request spec tang vip_connections }

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    // One test, because targets have global state.
    #[test]
    fn no_target_fails_on_its_seeds_or_on_inputs_of_earlier_runs() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", target.name);
            let files = fs::read_dir(corpus.join(target.name)).into_iter().flatten();
            let inputs = files.map(|file| fs::read(file.unwrap().path()).unwrap());
            seeds.into_iter().chain(inputs).for_each(|input| (target.run)(&input));
        }
    }
}
