//! Finds the members of pools. Control planes list them on the node API, which needs neither etcd nor a kubeconfig.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Once;
use std::{fs, thread};

use anyhow::{Context as _, Result, anyhow};
use cluster::private_file::{self, Readers};
use machine_config::{MachineName, RoleName, pool};
use node_api::Verb;
use node_api::reply::{Member, MemberState, Members};

use super::{ApiRequest, Machine, Site, Target, fan_out};

/// The last list, for the time when no control plane has one.
const CACHE: &str = "members.json";

#[derive(Debug)]
pub struct Pools {
    pub roles: BTreeMap<MachineName, RoleName>,
    pub list: Members,
    /// The list is from an earlier command.
    pub is_cached: bool,
    /// The command names no single machines.
    pub are_all_selected: bool,
    planes: Target,
    site: Site,
}

impl Pools {
    /// `directory` has the client's files.
    pub(crate) fn load(
        roles: BTreeMap<MachineName, RoleName>,
        planes: Target,
        site: &Site,
        directory: &Path,
    ) -> Self {
        static WARNING: Once = Once::new();
        let mut pools = Self {
            roles,
            list: Members::default(),
            is_cached: false,
            are_all_selected: true,
            planes,
            site: site.clone(),
        };
        // The caller may be in a runtime.
        let ask =
            || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(pools.ask());
        let answer =
            thread::scope(|scope| scope.spawn(ask).join().map_err(|_| anyhow!("the request panicked"))?);
        let cache = directory.join(CACHE);
        match answer {
            Ok(list) => {
                // Credentials may be on a read-only mount.
                let _ = private_file::write(
                    &cache,
                    &serde_json::to_vec(&list).unwrap_or_default(),
                    Readers::Owner,
                );
                pools.list = list;
            }
            Err(error) => {
                let cached = fs::read(&cache).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
                (pools.list, pools.is_cached) = (cached.unwrap_or_default(), true);
                let count = pools.list.members.len();
                WARNING
                    .call_once(|| tracing::warn!("using the last {count} known members of pools: {error:#}"));
            }
        }
        pools
    }

    /// The newest list of the control planes that answer first.
    pub async fn ask(&self) -> Result<Members> {
        let mut replies = fan_out::send::<Members>(&self.planes, &ApiRequest::new(Verb::Members));
        let mut newest: Result<Members> = Err(anyhow!("the cluster has no control plane"));
        while newest.is_err() {
            let batch = replies.batch().await.into_iter();
            let best = batch.max_by_key(|(_, reply)| reply.as_ref().ok().map(|list| list.read_at));
            let Some((plane, reply)) = best else { break };
            newest = reply.with_context(|| format!("asking {} for the list", plane.name));
        }
        newest
    }

    /// The pool in which a member would have this name, and its role.
    pub fn of(&self, member: &str) -> Option<(&MachineName, &RoleName)> {
        member.parse::<MachineName>().ok()?;
        self.roles.get_key_value(&pool::split(member)?.0.parse::<MachineName>().ok()?)
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.list.members.iter().filter(|member| self.of(&member.name).is_some())
    }

    /// None for a member that has shut down, because that is normal in a pool, and for one without an address.
    pub fn running(&self, member: &Member) -> Option<Machine> {
        self.machine(member).filter(|_| member.state != MemberState::Off)
    }

    pub fn machine(&self, member: &Member) -> Option<Machine> {
        let address = self.site.member_api((member.address?, node_api::PORT).into());
        Some(Machine { name: member.name.clone(), role: self.of(&member.name)?.1.to_string(), address })
    }
}
