//! Runs the command of a debug container, and connects it to the client.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use node_api::inspect::{DebugOutput, DebugRequest};
use node_api::limits::DEBUG_WITHIN;
use node_common::socket;
use node_sys::container;

use super::root;

const POLL: Duration = Duration::from_millis(200);
const CHUNK_BYTES: usize = 32 * 1024;
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Rounds of killing, for processes that start others meanwhile.
const KILL_ROUNDS: usize = 50;

/// Changes the root directory of the calling thread, so each session needs a new thread.
pub(super) fn run(mut input: BufReader<UnixStream>, request: &DebugRequest) {
    let Ok(client) = input.get_ref().try_clone() else { return };
    let outcome = root::enter(&mut input, &request.layers)
        .map_err(|error| format!("unpacking the image: {error}"))
        .and_then(|()| {
            let program = request.command.first().map_or("", String::as_str);
            let (child, output) =
                start(input, request).map_err(|error| format!("starting {program}: {error}"))?;
            relay(child, &output, &client)
        });
    tracing::info!(?outcome, "the debug container has ended");
    // An error means that the client has left.
    let _ = socket::send(&client, &outcome.map_or_else(DebugOutput::Error, DebugOutput::Exit));
    let _ = client.shutdown(Shutdown::Both);
}

fn start(
    mut input: BufReader<UnixStream>,
    request: &DebugRequest,
) -> io::Result<(Child, Receiver<DebugOutput>)> {
    input.get_ref().set_read_timeout(None)?;
    let (program, arguments) = request.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs([("PATH", DEFAULT_PATH), ("HOME", "/")]);
    command.envs(request.environment.iter().filter_map(|variable| variable.split_once('=')));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let terminal =
        request.terminal.map(|(rows, columns)| container::attach_terminal(&mut command, rows, columns));
    let terminal = terminal.transpose()?;
    let mut child = command.spawn()?;
    let (sender, receiver) = mpsc::sync_channel(4);
    let file = |pipe: OwnedFd| File::from(pipe);
    let stdin =
        terminal.as_ref().map(File::try_clone).transpose()?.or(child.stdin.take().map(|it| file(it.into())));
    if let Some(mut stdin) = stdin {
        thread::spawn(move || io::copy(&mut input, &mut stdin));
    }
    forward(terminal.or(child.stdout.take().map(|it| file(it.into()))), DebugOutput::Stdout, sender.clone());
    forward(child.stderr.take().map(|it| file(it.into())), DebugOutput::Stderr, sender);
    Ok((child, receiver))
}

fn forward(stream: Option<File>, line: fn(String) -> DebugOutput, sender: SyncSender<DebugOutput>) {
    let Some(mut stream) = stream else { return };
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = stream.read(&mut buffer) {
            if sender.send(line(STANDARD.encode(buffer.get(..length).unwrap_or_default()))).is_err() {
                break;
            }
        }
    });
}

/// Returns the exit status after the last output. No process of the container is left then.
fn relay(mut child: Child, output: &Receiver<DebugOutput>, mut client: &UnixStream) -> Result<i32, String> {
    let (started, mut exit) = (Instant::now(), None);
    let outcome = loop {
        if exit.is_none()
            && let Ok(Some(status)) = child.try_wait()
        {
            exit = status.code().or(status.signal().map(|signal| 128 + signal));
            // They would keep the output open.
            kill_others();
        }
        let sent = match (output.recv_timeout(POLL), exit) {
            (Ok(line), _) => socket::send(client, &line),
            (Err(_), Some(exit)) => break Ok(exit),
            (Err(error), None) => {
                if error == RecvTimeoutError::Disconnected {
                    thread::sleep(POLL / 4);
                }
                // The empty line is a heartbeat.
                client.write_all(b"\n")
            }
        };
        if sent.is_err() {
            break Err("the client has left".to_owned());
        } else if started.elapsed() > DEBUG_WITHIN {
            break Err(format!("a debug container ends after {} hours", DEBUG_WITHIN.as_secs() / 3600));
        }
    };
    kill_others();
    let _ = child.try_wait();
    outcome
}

/// Kills all other processes of this service. They share the machine's process ids, so only the cgroup tells them apart.
fn kill_others() {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let Some(group) = own.lines().find_map(|line| line.strip_prefix("0::")) else { return };
    for _ in 0..KILL_ROUNDS {
        let members = fs::read_to_string(format!("/sys/fs/cgroup{group}/cgroup.procs")).unwrap_or_default();
        let others =
            members.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid != std::process::id());
        let others: Vec<u32> = others.collect();
        if others.is_empty() {
            return;
        }
        others.into_iter().for_each(container::kill);
        thread::sleep(POLL / 10);
    }
}
