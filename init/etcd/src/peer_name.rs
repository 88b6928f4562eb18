//! Members know each other by name, so that they still have a quorum when their addresses change.
//!
//! etcd keeps the URLs of its members in its data, and only a quorum can change them. All releases have the names of machines
//! in `/etc/hosts` and in the certificates of members. An old address must not stay beside the name: if another member gets it,
//! that one answers as if the sender were removed.

use machine_config::PlainConfig;
use machine_config::link::Traffic;
use runtime::machine;

use super::control::{Etcdctl, Member, hex, peer_url};
use super::outcome::{Outcome, text};

/// Gives this machine's member its URL.
pub(super) fn keep(id: u64) -> Outcome<()> {
    let (etcdctl, url) = (Etcdctl::local(), wanted(&machine::load_plain().map_err(text)?));
    if etcdctl
        .members()
        .map_err(text)?
        .iter()
        .any(|member| member.id == id && member.peer_urls != [url.as_str()])
    {
        etcdctl.run(&["member", "update", &hex(id), &format!("--peer-urls={url}")]).map_err(text)?;
        tracing::info!(url, "the other members know this one by a new URL");
    }
    Ok(())
}

/// A name stands for the machine's first address only.
fn wanted(config: &PlainConfig) -> String {
    let own = config.cluster.machine(&config.header.machine);
    match own
        .map(|own| own.address_for(Traffic::Etcd))
        .filter(|address| *address != config.network.address.first)
    {
        Some(extra) => peer_url(extra),
        None => peer_url(&config.header.machine),
    }
}

pub(super) fn is_named(member: &Member) -> bool {
    member.peer_urls == [peer_url(&member.name)]
}
