//! Makes running services use a new configuration.

use std::collections::BTreeSet;
use std::path::Path;

use node_common::control::CONTROL;
use node_common::control::client::{self, ControlError};
use node_common::control::message::{Answer, Order, Request};

#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("asking PID 1 for the services: {0}")]
    Services(String),
}

/// A service with a changed configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Changed {
    pub service: String,
    /// Only a restart changes its arguments.
    pub arguments: bool,
}

/// Reloads or restarts the services, except those that an operator has stopped.
pub fn restart(services: &BTreeSet<Changed>) -> Result<(), RestartError> {
    if services.is_empty() {
        return Ok(());
    }
    let ask = |request: &Request| client::ask(Path::new(CONTROL), request);
    let wanted: BTreeSet<String> = match ask(&Request::Services)? {
        Answer::Services(views) => {
            views.into_iter().filter(|view| view.wanted).map(|view| view.name).collect()
        }
        other => return Err(RestartError::Services(format!("{other:?}"))),
    };
    for Changed { service, arguments } in services.iter().filter(|changed| wanted.contains(&changed.service))
    {
        let is_reloaded = !arguments
            && matches!(ask(&Request::Do(Order::Reload(service.clone())))?, Answer::Accepted { .. });
        if is_reloaded {
            tracing::info!(service, "reloaded for a new configuration");
            continue;
        }
        match ask(&Request::Do(Order::Restart(service.clone())))? {
            // An operator holds the service, or the machine shuts down.
            Answer::Refused(why) => tracing::warn!(service, why, "not restarted for its new configuration"),
            _ => tracing::info!(service, "restarted for a new configuration"),
        }
    }
    Ok(())
}
