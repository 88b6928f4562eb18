//! The live table of machines, with a line for commands.

use std::time::Duration;

use ::serve::{Event, Server, Stage};
use anyhow::{Context as _, Result};
use ratatui::Frame;
use ratatui::crossterm::event::{self, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Borders, Cell, Paragraph, Row, Table};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::execute;
use super::state::{Command, State};

/// How often the keyboard's thread checks for the end.
const KEYBOARD_INTERVAL: Duration = Duration::from_millis(100);
/// More than a command has.
const INPUT_MAX: usize = 60;
const HELP: &str = " A code must be the same as on the machine's console. To approve it, type it and press Enter. Ctrl-C ends the server ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    Character(char),
    Delete,
    Enter,
    Quit,
}

pub(super) async fn show(mut server: Server, mut state: State, mut events: Receiver<Event>) -> Result<()> {
    let mut terminal = ratatui::try_init().context("preparing the terminal")?;
    let (sender, mut keys) = channel(16);
    let keyboard = tokio::task::spawn_blocking(move || read_keys(&sender));
    let outcome = loop {
        if let Err(error) = terminal.draw(|frame| draw(&state, frame)) {
            break Err(error).context("drawing");
        }
        tokio::select! {
            Some(event) = events.recv() => {
                state.apply(&event);
            }
            key = keys.recv() => match key {
                Some(Key::Quit) | None => break Ok(()),
                Some(key) => {
                    if let Some(command) = press(&mut state, key) {
                        let answer = execute(&command, &server, &state);
                        state.say(answer);
                    }
                }
            },
            () = server.failed() => break Err(anyhow::anyhow!("a task of the server ended")),
        }
    };
    ratatui::try_restore().context("restoring the terminal")?;
    // Ends the keyboard's thread.
    drop(keys);
    keyboard.await.context("reading the keyboard")?.and(outcome)
}

/// Returns a command when it is complete.
fn press(state: &mut State, key: Key) -> Option<Command> {
    match key {
        Key::Character(character) if state.input.len() < INPUT_MAX => state.input.push(character),
        Key::Delete => drop(state.input.pop()),
        Key::Enter if !state.input.trim().is_empty() => {
            let input = std::mem::take(&mut state.input);
            match input.parse() {
                Ok(command) => return Some(command),
                Err(error) => state.say(format!("{error}")),
            }
        }
        _ => {}
    }
    None
}

fn read_keys(sender: &Sender<Key>) -> Result<()> {
    while !sender.is_closed() {
        if !event::poll(KEYBOARD_INTERVAL).context("reading the keyboard")? {
            continue;
        }
        let event::Event::Key(key) = event::read().context("reading the keyboard")? else { continue };
        if key.kind != KeyEventKind::Press {
            continue;
        }
        let key = match key.code {
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => Key::Quit,
            KeyCode::Char(character) => Key::Character(character),
            KeyCode::Backspace => Key::Delete,
            KeyCode::Enter => Key::Enter,
            _ => continue,
        };
        if sender.blocking_send(key).is_err() {
            break;
        }
    }
    Ok(())
}

fn draw(state: &State, frame: &mut Frame<'_>) {
    let rows = u16::try_from(state.rows.len()).unwrap_or(u16::MAX).saturating_add(3);
    let [above, middle, input, below] = Layout::vertical([
        Constraint::Max(rows),
        Constraint::Fill(1),
        Constraint::Length(1),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    let dim = Style::new().add_modifier(Modifier::DIM);
    let row = |row: &super::state::Row| {
        let colour = match row.stage {
            Some(Stage::Running) => Style::new().fg(Color::Green),
            Some(Stage::Approval | Stage::Disk) => {
                Style::new().fg(Color::Yellow).add_modifier(Modifier::BOLD)
            }
            _ => Style::new(),
        };
        Row::new([
            Cell::from(row.name.clone()),
            Cell::from(row.role.clone()),
            Cell::from(row.mac.clone()),
            Cell::from(row.stage.map_or("–", Stage::as_str)).style(colour),
            Cell::from(row.detail.clone()).style(colour),
        ])
    };
    let widths = [
        Constraint::Length(16),
        Constraint::Length(14),
        Constraint::Length(18),
        Constraint::Length(9),
        Constraint::Fill(1),
    ];
    let table = Table::new(state.rows.iter().map(row), widths)
        .header(Row::new(["MACHINE", "ROLE", "MAC", "STAGE", ""]).style(dim))
        .block(Block::new().borders(Borders::ALL).title(format!(" cluster {} ", state.cluster)));
    frame.render_widget(table, above);
    let room = usize::from(middle.height);
    let first = state.messages.len().saturating_sub(room);
    let messages: Vec<Line<'_>> =
        state.messages.iter().skip(first).map(|message| Line::from(message.as_str())).collect();
    frame.render_widget(Paragraph::new(messages), middle);
    frame.render_widget(Paragraph::new(format!("> {}█", state.input)), input);
    frame.render_widget(Paragraph::new(HELP).style(dim), below);
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::super::state::tests::{progress, state};
    use super::*;

    fn text(state: &State, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(state, frame)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn each_machine_has_a_row_with_its_stage() {
        let mut state = state();
        state.apply(&progress("w1", Stage::Kernel, None));
        state.apply(&Event::Problem { client: [10, 77, 0, 9].into(), text: "unknown".to_owned() });
        let text = text(&state, 130, 20);
        for part in
            ["cluster demo", "w1", "52:54:00:4d:00:13", "kernel", "loads slot.img", "10.77.0.9: unknown"]
        {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn a_typed_code_is_a_command() {
        let mut state = state();
        for character in "7kqm-3xwd-p10tx".chars() {
            assert_eq!(press(&mut state, Key::Character(character)), None);
        }
        assert!(text(&state, 130, 20).contains("> 7kqm-3xwd-p10tx"));
        press(&mut state, Key::Delete);
        let expected = Command::Approve("7KQM-3XWD-P10T".parse().unwrap());
        assert_eq!(press(&mut state, Key::Enter), Some(expected));
        press(&mut state, Key::Character('x'));
        assert_eq!(press(&mut state, Key::Enter), None);
        assert_eq!((state.messages.len(), state.input.as_str()), (1, ""));
    }

    #[test]
    fn a_small_screen_does_not_fail() {
        for (width, height) in [(1, 1), (10, 3), (40, 10)] {
            text(&state(), width, height);
        }
    }
}
