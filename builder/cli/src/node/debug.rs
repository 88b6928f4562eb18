//! `slipway debug`

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Write as _};

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fleet::node::{Connection, Lines};
use lab_registry::plain::PlainImage;
use node_api::Verb;
use node_api::inspect::{DebugOutput, DebugRequest};
use progress::{Amount, Outcome};
use ratatui::crossterm::terminal;
use tokio::sync::mpsc::Sender;

use super::target_args::OneArgs;
use super::{print, runtime};
use crate::Context;
use crate::context::Exit;

const CHUNK_BYTES: usize = 64 * 1024;

#[derive(Debug, clap::Args)]
#[command(after_help = "The machine's files are mounted at /host. The exit status is that of the command.")]
pub struct Args {
    #[command(flatten)]
    target: OneArgs,
    /// Container image to run: an archive from `docker save`, or an OCI image layout
    #[arg(required_unless_present = "node")]
    image: Option<OsString>,
    /// Command to run, with its arguments. Default: the image's command
    #[arg(last = true)]
    command: Vec<String>,
}

pub(super) fn run(args: &Args, context: &Context) -> Result<()> {
    let (selected, path) = args.target.target_and(args.image.as_deref(), "IMAGE")?;
    let (target, machine) = selected.load_one()?;
    let task = context.progress.detail("read", &path.to_string_lossy(), Amount::Unknown);
    let image = PlainImage::open(path.as_ref()).with_context(|| format!("reading {}", path.display()))?;
    task.finish(Outcome::Done(String::new()));
    let has_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    let term = std::env::var("TERM").ok().filter(|_| has_terminal).map(|name| format!("TERM={name}"));
    let request = DebugRequest {
        image: image.name,
        layers: image.layers.iter().map(|layer| Ok(layer.metadata()?.len())).collect::<Result<_>>()?,
        command: if args.command.is_empty() { image.command } else { args.command.clone() },
        environment: image.environment.into_iter().chain(term).collect(),
        terminal: has_terminal.then(|| terminal::size().map_or((24, 80), |(columns, rows)| (rows, columns))),
    };
    let runtime = runtime()?;
    let session = || {
        let mut connection = runtime.block_on(Connection::open(&target, &machine))?;
        let (input, output) = runtime.block_on(connection.converse(Verb::Debug, &request))?;
        let task =
            context.progress.detail("upload", &request.image, Amount::Bytes(request.layers.iter().sum()));
        // If the machine stops reading, its last line says why.
        image.layers.iter().try_for_each(|layer: &File| send(layer, &input, |bytes| task.advance(bytes)))?;
        task.finish(Outcome::Done(String::new()));
        std::thread::spawn(move || send(io::stdin(), &input, |_| ()));
        if has_terminal {
            terminal::enable_raw_mode().context("preparing the terminal")?;
        }
        let outcome = runtime.block_on(show(output));
        terminal::disable_raw_mode().context("restoring the terminal")?;
        outcome
    };
    match session().with_context(|| format!("running a debug container on {}", machine.name))? {
        0 => Ok(()),
        status => bail!(Exit(status.try_into().unwrap_or(u8::MAX))),
    }
}

/// Ends early if the connection does.
fn send(mut from: impl Read, to: &Sender<Vec<u8>>, advance: impl Fn(u64)) -> io::Result<()> {
    loop {
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = from.read(&mut chunk)?;
        chunk.truncate(length);
        if length == 0 || to.blocking_send(chunk).is_err() {
            return Ok(());
        }
        advance(length as u64);
    }
}

async fn show(mut output: Lines) -> Result<i32> {
    loop {
        match output.next().await?.context("the machine has closed the connection")? {
            DebugOutput::Stdout(bytes) => print::bytes(&STANDARD.decode(bytes)?)?,
            DebugOutput::Stderr(bytes) => io::stderr().write_all(&STANDARD.decode(bytes)?)?,
            DebugOutput::Exit(status) => return Ok(status),
            DebugOutput::Error(why) => bail!("{why}"),
        }
    }
}
