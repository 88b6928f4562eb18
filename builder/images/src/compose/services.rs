//! A role's services, checked at build time instead of on a booting machine.

use image_format::manifest::{ImagePath, Kind, Manifest};
use machine_config::service::{LayoutError, ServiceSpec, Table, layout};

use crate::profile::{Profiles, Role};

#[derive(Debug, thiserror::Error)]
pub enum ServicesError {
    /// Dependencies between services are wrong.
    #[error("the services of role {role}")]
    Layout { role: String, source: LayoutError },
    #[error("role {role} has the service {service}, which is not in profiles/services")]
    Unknown { role: String, service: String },
    /// Neither a user nor a reason to run as root.
    #[error("service {service} needs a user, or a reason to run as root (root-because)")]
    Rights { service: String },
    #[error("service {service} runs {program}, which no component of the role contains")]
    Program { service: String, program: String },
}

/// Combines the role's services into the table that PID 1 reads.
pub(super) fn gather(role: &Role, profiles: &Profiles) -> Result<Table, ServicesError> {
    let specs: Vec<ServiceSpec> = role
        .services
        .iter()
        .map(|name| {
            profiles
                .services
                .get(name)
                .cloned()
                .ok_or_else(|| ServicesError::Unknown { role: role.name.clone(), service: name.clone() })
        })
        .collect::<Result<Vec<_>, _>>()?;
    if let Some(spec) = specs.iter().find(|spec| spec.user.is_some() == spec.root_because.is_some()) {
        return Err(ServicesError::Rights { service: spec.name.to_string() });
    }
    layout(&specs).map_err(|source| ServicesError::Layout { role: role.name.clone(), source })
}

/// Checks that the image contains every program that a service starts.
pub(super) fn check_programs(services: &Table, manifest: &Manifest) -> Result<(), ServicesError> {
    for unit in &services.units {
        let program = unit.exec.first().cloned().unwrap_or_default();
        let path: Option<ImagePath> = program.parse().ok();
        let found = path.and_then(|path| manifest.resolve(&path));
        if !found.is_some_and(|(_, node)| matches!(node.kind, Kind::File { .. }) && node.mode & 0o111 != 0) {
            return Err(ServicesError::Program { service: unit.name.to_string(), program });
        }
    }
    Ok(())
}
