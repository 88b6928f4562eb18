//! The part of D-Bus and logind's API (org.freedesktop.login1) that the kubelet uses.

use std::os::unix::net::UnixStream;

use machine_config::shutdown::GRACE_MAX;
use zbus::connection::{Builder, Connection};
use zbus::object_server::SignalEmitter;
use zbus::{Guid, OwnedFd, fdo, interface};

use super::lock::Locks;

const BUS: &str = "/org/freedesktop/DBus";
const MANAGER: &str = "/org/freedesktop/login1";

/// The client expects a bus.
struct Bus;

#[interface(name = "org.freedesktop.DBus")]
impl Bus {
    fn hello(&self) -> &'static str {
        ":1.1"
    }

    /// Ignored: all signals go to the only client.
    fn add_match(&self, _rule: &str) {}
}

struct Manager(Locks);

#[interface(name = "org.freedesktop.login1.Manager")]
impl Manager {
    /// Locks of all types delay the shutdown.
    fn inhibit(&self, _what: &str, who: &str, _why: &str, _mode: &str) -> fdo::Result<OwnedFd> {
        tracing::info!(who, "lock acquired");
        let lock =
            self.0.acquire().map_err(|error| fdo::Error::Failed(format!("creating a lock: {error}")))?;
        Ok(lock.into())
    }

    #[zbus(property, name = "InhibitDelayMaxUSec")]
    fn inhibit_delay_max(&self) -> u64 {
        u64::try_from(GRACE_MAX.as_micros()).unwrap_or(u64::MAX)
    }

    #[zbus(signal)]
    async fn prepare_for_shutdown(emitter: &SignalEmitter<'_>, start: bool) -> zbus::Result<()>;
}

pub(super) async fn serve(stream: UnixStream, locks: Locks) -> zbus::Result<Connection> {
    Builder::unix_stream(stream)
        .server(Guid::generate())
        .p2p()
        .serve_at(BUS, Bus)
        .serve_at(MANAGER, Manager(locks))
        .build()
        .await
}

pub(super) async fn announce_shutdown(connection: &Connection) -> zbus::Result<()> {
    Manager::prepare_for_shutdown(&SignalEmitter::new(connection, MANAGER)?, true).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_client_can_take_a_lock_and_is_told_of_the_shutdown() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let locks = Locks::default();
        let serving = tokio::spawn(serve(ours, locks.clone()));
        let client = Builder::unix_stream(theirs).p2p().build().await.unwrap();
        let server = serving.await.unwrap().unwrap();
        let mut messages = zbus::MessageStream::from(&client);
        let delay = client
            .call_method(
                Some("org.freedesktop.login1"),
                MANAGER,
                Some("org.freedesktop.DBus.Properties"),
                "Get",
                &("org.freedesktop.login1.Manager", "InhibitDelayMaxUSec"),
            )
            .await
            .unwrap();
        let delay: zbus::OwnedVariant = delay.body().deserialize().unwrap();
        assert_eq!(u64::try_from(delay).unwrap(), 900_000_000);
        let arguments = ("shutdown", "kubelet", "pods", "delay");
        let interface = Some("org.freedesktop.login1.Manager");
        let answer =
            client.call_method(None::<&str>, MANAGER, interface, "Inhibit", &arguments).await.unwrap();
        let lock: OwnedFd = answer.body().deserialize().unwrap();
        announce_shutdown(&server).await.unwrap();
        let shutdown = loop {
            let message = futures_util::StreamExt::next(&mut messages).await.unwrap().unwrap();
            if message.header().member().is_some_and(|member| member == "PrepareForShutdown") {
                break message.body().deserialize::<bool>().unwrap();
            }
        };
        assert!(shutdown);
        let held = tokio::time::timeout(Duration::from_millis(50), locks.all_released()).await;
        assert!(held.is_err(), "the lock is still held");
        drop((lock, answer, messages));
        locks.all_released().await;
    }
}
