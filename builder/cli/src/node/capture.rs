//! `slipway capture`

use std::fs::File;
use std::io::{IsTerminal as _, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fleet::node::{ApiRequest, Connection, Machine, Target};
use node_api::Verb;
use node_api::inspect::{CaptureRequest, Captured, Protocol};
use node_api::limits::CAPTURE_SECONDS_MAX;
use serde_json::Value;

use super::named::Named;
use super::target_args::TargetArgs;
use super::{print, runtime};
use crate::Context;

/// Of pcap-savefile(5): version 2.4 with microseconds, frames of up to 256 KiB, Ethernet.
const PCAP_HEADER: [u32; 6] = [0xa1b2_c3d4, 0x0004_0002, 0, 0, 256 * 1024, 1];

#[derive(Debug, clap::Args)]
pub struct Args {
    /// File to create. Default: standard output, which you can pipe to `wireshark -k -i -`
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Interface to capture on, as shown by `slipway network`. Default: the interface with the machine's address
    #[arg(long, value_name = "NAME")]
    link: Option<String>,
    /// Capture all traffic of this pod. Without the Kubernetes API, give its address and --node
    #[arg(long, value_name = "[NAMESPACE/]NAME", conflicts_with = "link")]
    pod: Option<String>,
    /// Keep only packets from or to this address
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    /// Keep only packets from or to this TCP or UDP port
    #[arg(long)]
    port: Option<u16>,
    /// Keep only arp, icmp, tcp, udp or vrrp
    #[arg(long, value_name = "NAME", value_parser = protocol)]
    protocol: Option<Protocol>,
    /// Stop after this many seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=i64::from(CAPTURE_SECONDS_MAX)))]
    seconds: u32,
    /// Stop after this many packets
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Keep only the beginning of each packet, such as 96 bytes for its headers
    #[arg(long, value_name = "BYTES")]
    snap_length: Option<u32>,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

fn protocol(text: &str) -> Result<Protocol, &'static str> {
    serde_json::from_value(text.to_lowercase().into()).map_err(|_| "expected arp, icmp, tcp, udp or vrrp")
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let Args { host, port, protocol, seconds, count: packets, snap_length, .. } = *args;
    ensure!(
        args.output.is_some() || !std::io::stdout().is_terminal(),
        "name a file with --output, or pipe the packets to a program"
    );
    ensure!(args.output.is_some() || !context.json, "with --json, name a file with --output");
    ensure!(
        port != Some(node_api::PORT) || args.pod.is_some(),
        "the capture itself uses port {}, which is left out",
        node_api::PORT
    );
    let (target, machine, pod) = locate(args)?;
    let request =
        CaptureRequest { link: args.link.clone(), pod, host, port, protocol, seconds, packets, snap_length };
    let capture = async {
        let mut connection = Connection::open(&target, &machine).await?;
        let mut lines = connection.lines(&ApiRequest::new(Verb::Capture).with_body(&request)?).await?;
        let create = |path: &PathBuf| {
            File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)
                .with_context(|| format!("creating {}", path.display()))
        };
        let mut file = args.output.as_ref().map(create).transpose()?;
        // A whole packet at a time, so that the file is valid after Ctrl-C.
        let mut write = |words: &[u32], bytes: &[u8]| {
            let record: Vec<u8> =
                words.iter().flat_map(|word| word.to_le_bytes()).chain(bytes.iter().copied()).collect();
            file.as_mut().map_or_else(|| print::bytes(&record), |file| Ok(file.write_all(&record)?))
        };
        write(&PCAP_HEADER, &[])?;
        let mut count = 0_u64;
        loop {
            match lines.next().await?.context("the machine has ended the capture early")? {
                Captured::Start { link } => {
                    context.progress.note(&format!("capturing on {link} of {}", machine.name))
                }
                Captured::Packet { time_us, length, bytes } => {
                    let bytes = STANDARD.decode(bytes).context("reading a packet")?;
                    let words = [time_us / 1_000_000, time_us % 1_000_000, bytes.len() as u64, length.into()];
                    write(&words.map(|word| word.try_into().unwrap_or(u32::MAX)), &bytes)?;
                    count += 1;
                }
                Captured::End { reason, dropped } if context.json => {
                    return print::json(
                        serde_json::json!({ "packets": count, "dropped": dropped, "reason": reason }),
                    );
                }
                Captured::End { reason, dropped } => {
                    context.progress.note(&format!(
                        "{reason}: {count} packets written, {dropped} dropped by the machine"
                    ));
                    return Ok(());
                }
            }
        }
    };
    runtime()?.block_on(capture).with_context(|| format!("capturing on {}", machine.name))
}

/// The machine, and the address of the pod on it.
fn locate(args: &Args) -> Result<(Target, Machine, Option<IpAddr>)> {
    let Some(pod) = args.pod.as_deref().filter(|pod| pod.parse::<IpAddr>().is_err()) else {
        let (target, machine) = args.target.load_one()?;
        return Ok((target, machine, args.pod.as_deref().and_then(|address| address.parse().ok())));
    };
    let (namespace, name) = pod.split_once('/').unwrap_or(("default", pod));
    let is_name = |text: &str| {
        text.starts_with(char::is_alphanumeric)
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
    };
    ensure!(is_name(namespace) && is_name(name), "{pod:?} is not the name of a pod");
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let found: Value = runtime()?.block_on(args.target.kubernetes()?.read_once(&path))?;
    let (Some(node), Some(address)) = (found["spec"]["nodeName"].as_str(), found["status"]["podIP"].as_str())
    else {
        bail!("the pod {pod} has no address yet");
    };
    ensure!(
        found["spec"]["hostNetwork"] != true,
        "the pod {pod} uses the network of its machine: use --node {node}"
    );
    let target = args.target.load_all()?;
    Ok((target.clone(), target.find(node)?.clone(), Some(address.parse()?)))
}
