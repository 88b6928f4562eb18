//! `slipway dashboard`: machines, services, logs and events on one live screen, or in a browser.

mod state;
mod task;
mod view;
mod web;

#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use tokio::sync::mpsc;

use super::named::Named;
use super::runtime;
use super::target_args::TargetArgs;
use state::{Key, State, Update};

const UPDATE_QUEUE: usize = 1024;
/// How often the keyboard's thread checks for the end.
const KEYBOARD_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time between two redraws.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show machines, workloads and problems in a web browser on this computer
    #[arg(long)]
    web: bool,
    /// Port to listen on at 127.0.0.1. Default: any free port
    #[arg(long, value_name = "PORT", requires = "web")]
    port: Option<u16>,
    #[command(flatten)]
    target: Named<TargetArgs>,
}

pub(super) fn run(args: &Args) -> Result<()> {
    use std::io::IsTerminal;
    if args.web {
        return web::run(&args.target, args.port.unwrap_or(0));
    }
    if !std::io::stdout().is_terminal() {
        bail!("the dashboard needs a terminal, or --web; use slipway status --json in scripts");
    }
    let target = args.target.load()?;
    let mut state = State::new(&target);
    let runtime = runtime()?;
    let mut terminal = ratatui::try_init().context("preparing the terminal")?;
    let outcome = runtime.block_on(async {
        let (sender, mut updates) = mpsc::channel(UPDATE_QUEUE);
        task::watch(&target, &sender);
        let keyboard = tokio::task::spawn_blocking(move || read_keys(&sender));
        let outcome = show(&mut terminal, &mut state, &mut updates).await;
        // Ends the keyboard's thread.
        drop(updates);
        keyboard.await.context("reading the keyboard")?.and(outcome)
    });
    ratatui::try_restore().context("restoring the terminal")?;
    outcome
}

async fn show(
    terminal: &mut DefaultTerminal,
    state: &mut State,
    updates: &mut mpsc::Receiver<Update>,
) -> Result<()> {
    loop {
        terminal.draw(|frame| view::draw(state, frame)).context("drawing")?;
        // One redraw for all updates that have arrived.
        if let Ok(Some(update)) = tokio::time::timeout(REDRAW_INTERVAL, updates.recv()).await {
            state.apply(update);
        }
        while let Ok(update) = updates.try_recv() {
            state.apply(update);
        }
        if state.quit {
            return Ok(());
        }
    }
}

fn read_keys(sender: &mpsc::Sender<Update>) -> Result<()> {
    while !sender.is_closed() {
        if !event::poll(KEYBOARD_INTERVAL).context("reading the keyboard")? {
            continue;
        }
        let Event::Key(key) = event::read().context("reading the keyboard")? else { continue };
        if key.kind != KeyEventKind::Press {
            continue;
        }
        let key = match key.code {
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => Key::Quit,
            KeyCode::Char('q') | KeyCode::Esc => Key::Quit,
            KeyCode::Up | KeyCode::Char('k') => Key::Up,
            KeyCode::Down | KeyCode::Char('j') => Key::Down,
            KeyCode::Tab | KeyCode::Char('l') | KeyCode::Right => Key::Next,
            KeyCode::BackTab | KeyCode::Char('h') | KeyCode::Left => Key::Previous,
            _ => continue,
        };
        if sender.blocking_send(Update::Key(key)).is_err() {
            break;
        }
    }
    Ok(())
}
