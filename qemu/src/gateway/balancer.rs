//! A cloud's load balancer. Like that of AWS, it drops a connection that it would send back to its client.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::Gateway;
use super::stack::Connection;
use crate::BalancerSpec;
use crate::error::{Error, Result};

const CHECK_EVERY: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Target {
    address: SocketAddr,
    forward: SocketAddr,
    is_up: Rc<Cell<bool>>,
}

impl Gateway {
    /// Returns the port of the host that leads to the load balancer.
    pub async fn balance(&self, spec: &BalancerSpec) -> Result<SocketAddr> {
        let mut targets = Vec::new();
        for &address in &spec.targets {
            let (stack, is_up) = (Rc::clone(&self.stack), Rc::new(Cell::new(false)));
            targets.push(Target { address, forward: self.forward(address).await?, is_up: Rc::clone(&is_up) });
            let check = spawn_local(async move {
                loop {
                    is_up.set(matches!(
                        timeout(CHECK_EVERY, Connection::open(&stack, address)).await,
                        Ok(Ok(_))
                    ));
                    sleep(CHECK_EVERY).await;
                }
            });
            self.tasks.borrow_mut().push(check.abort_handle());
        }
        let first = targets
            .first()
            .cloned()
            .ok_or_else(|| Error::Other("a load balancer needs a target".to_owned()))?;
        let next = move || {
            let up: Vec<&Target> = targets.iter().filter(|target| target.is_up.get()).collect();
            fastrand::choice(up).unwrap_or(&first).clone()
        };
        let for_machines = next.clone();
        self.publish_by(spec.port, move |client| {
            Some(for_machines()).filter(|it| client != Some(it.address.ip())).map(|it| it.forward)
        });
        self.forward_by(move || next().address).await
    }
}
