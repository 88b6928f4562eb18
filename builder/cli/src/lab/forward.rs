//! `slipway lab forward`: a port of the host for an address in the lab's network.

use std::net::SocketAddr;

use anyhow::Result;
use lab::LabName;

use super::{find_lab, labs};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Address and TCP port in the lab, such as 10.77.0.240:80
    #[arg(value_name = "ADDRESS:PORT")]
    target: SocketAddr,
    /// Lab name. Default: the only running lab
    #[arg(long)]
    lab: Option<LabName>,
}

pub fn run(args: &Args) -> Result<()> {
    let labs = labs()?;
    let lab = find_lab(&labs, args.lab.as_ref())?;
    println!("{}", labs.open(&lab)?.forward(args.target)?);
    Ok(())
}
