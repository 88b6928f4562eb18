//! A server pod on w1, and a client pod on w2.

use anyhow::Result;

use crate::cluster::Cluster;
use crate::wait::{self, TIMEOUT};

pub const PODS: &str = include_str!("echo.yaml");

/// An HTTP request from the pod `client`.
pub fn get(cluster: &Cluster, url: &str) -> Result<String> {
    wait::until(&format!("{url} answers"), TIMEOUT, || {
        cluster.kubectl(&["exec", "client", "--", "/http-echo", "get", url])
    })
}
