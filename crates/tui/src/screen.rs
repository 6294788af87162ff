//! Full-screen mode: the event loop that reads keys and draws frames.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cli_io::interrupt::{Interrupted, Interrupts};
use cli_io::out;
use client::{Event, Events};
use crossterm::event::{Event as Input, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use wire::ConversationId;

use super::compose::Composer;
use super::controller::{Controller, Flow};
use super::draw::{self, Scroll};
use super::terminal::{Screen, hangup, keys};

/// Maximum number of events or keys handled between two frames. A burst is drawn once, and an
/// endless stream cannot prevent drawing.
const BURST_MAX: usize = 512;

/// The input and scroll state of the screen.
struct View {
    composer: Composer,
    /// Unsent drafts in other rooms.
    drafts: HashMap<ConversationId, Composer>,
    scroll: Scroll,
}

/// Runs until the user quits.
///
/// # Errors
/// Fails if the terminal is unusable or closed, a signal interrupts the program, the mesh rejects
/// the user, or the final messages are not acknowledged.
pub(super) async fn run(mut controller: Controller, mut events: Events) -> anyhow::Result<()> {
    // Install the signal handlers first. Otherwise a signal could terminate the process without
    // restoring the terminal.
    let all = [Interrupted::Interrupt, Interrupted::Terminate, Interrupted::Hangup];
    let mut interrupts = Interrupts::listen(&all)?;
    let mut screen = Screen::take()?;
    let left = tokio::select! {
        left = show(&mut screen, &mut controller, &mut events) => left,
        interrupted = interrupts.next() => Err(interrupted.into()),
    };
    drop(screen);
    let outcome = match left {
        Ok(()) => tokio::select! {
            sent = send_rest(&mut controller, &mut events) => sent,
            interrupted = interrupts.next() => Err(interrupted.into()),
        },
        Err(error) => Err(error),
    };
    controller.close().await;
    outcome
}

/// Waits for the messages in flight. Earlier failures are cleared, because the user has already
/// seen them.
async fn send_rest(controller: &mut Controller, events: &mut Events) -> anyhow::Result<()> {
    controller.clear_failures();
    if controller.sending() > 0 {
        out::note("waiting for the last messages to be sent; press Ctrl-C to quit now");
    }
    while controller.sending() > 0 {
        tokio::select! {
            outcome = controller.outcome() => { controller.settle(outcome); }
            Some(event) = events.next() => { controller.event(event); }
        }
    }
    controller.check_failures()
}

async fn show(
    screen: &mut Screen,
    controller: &mut Controller,
    events: &mut Events,
) -> anyhow::Result<()> {
    let (mut hangup, mut keys) = (hangup()?, keys());
    let mut view =
        View { composer: Composer::new(), drafts: HashMap::new(), scroll: Scroll::default() };
    loop {
        // Discard the line-mode output, because the screen renders the model directly.
        controller.model.output().for_each(drop);
        let View { composer, scroll, .. } = &mut view;
        screen.0.draw(|frame| *scroll = draw::draw(frame, &controller.model, composer, *scroll))?;
        if std::mem::take(&mut controller.model.bell.is_due) {
            screen.ring()?;
        }
        if scroll.lines == 0 {
            controller.seen();
        }
        // A typing indicator can expire without an event, so wake up to redraw.
        let stops_writing = controller.model.writing_until(Instant::now());
        let flow = tokio::select! {
            () = over(stops_writing) => Flow::On,
            Some(event) = events.next() => take(event, controller, events),
            outcome = controller.outcome() => controller.settle(outcome),
            Some(input) = keys.recv() => {
                let mut burst = vec![input?];
                while burst.len() < BURST_MAX && let Ok(input) = keys.try_recv() {
                    burst.push(input?);
                }
                view.take(burst, controller)
            }
            _ = &mut hangup => return Err(Interrupted::Hangup.into()),
        };
        match flow {
            Flow::On => {}
            Flow::Quit => return Ok(()),
            Flow::Rejected => return controller.check_failures(),
        }
    }
}

async fn over(at: Option<Instant>) {
    match at {
        // Wake up slightly later, so that the indicator has expired.
        Some(at) => tokio::time::sleep_until((at + Duration::from_millis(1)).into()).await,
        None => std::future::pending().await,
    }
}

/// Handles an event and any further events that are already queued.
fn take(event: Event, controller: &mut Controller, events: &mut Events) -> Flow {
    let mut flow = controller.event(event);
    for _ in 0..BURST_MAX {
        if flow != Flow::On {
            break;
        }
        let Some(event) = events.try_next() else { break };
        flow = controller.event(event);
    }
    flow
}

impl View {
    /// Handles the input received since the last frame, stopping if the user quits.
    fn take(&mut self, burst: Vec<Input>, controller: &mut Controller) -> Flow {
        // Insert consecutive characters as one batch. A terminal without bracketed paste can send
        // thousands of them.
        let mut typed = String::new();
        for input in burst {
            if let Input::Key(key) = &input
                && let Some(c) = character(key)
            {
                typed.push(c);
                continue;
            }
            self.write(&std::mem::take(&mut typed), controller);
            let flow = match input {
                Input::Key(key) if key.kind != KeyEventKind::Release => {
                    let before = open_room(controller);
                    let flow = self.press(key, controller);
                    self.moved(before, open_room(controller));
                    flow
                }
                Input::Paste(text) => {
                    if let Err(error) = self.composer.paste(&text) {
                        controller.model.aside(format!("not pasted: {error}"));
                    }
                    Flow::On
                }
                // A resize takes effect in the next frame.
                _ => Flow::On,
            };
            if flow != Flow::On {
                return flow;
            }
        }
        self.write(&typed, controller);
        controller.writes(!self.composer.is_empty());
        Flow::On
    }

    /// Swaps the composer's contents when the user switches rooms, so that each room keeps its
    /// draft.
    fn moved(&mut self, from: Option<ConversationId>, to: Option<ConversationId>) {
        if let (Some(from), Some(to)) = (from, to)
            && from != to
        {
            let there = self.drafts.remove(&to).unwrap_or_else(Composer::new);
            let begun = std::mem::replace(&mut self.composer, there);
            self.drafts.insert(from, begun);
        }
    }

    fn write(&mut self, typed: &str, controller: &mut Controller) {
        if typed.is_empty() {
            return;
        }
        if let Err(error) = self.composer.insert(typed) {
            controller.model.aside(format!("input discarded: {error}"));
        }
    }

    fn press(&mut self, key: KeyEvent, controller: &mut Controller) -> Flow {
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        let newline = key.modifiers.intersects(KeyModifiers::ALT | KeyModifiers::SHIFT);
        match key.code {
            KeyCode::Char('c') if control => return Flow::Quit,
            KeyCode::Char('d') if control && self.composer.is_empty() => return Flow::Quit,
            KeyCode::Char('n') if control => self.turn(controller, 1),
            KeyCode::Char('p') if control => self.turn(controller, -1),
            KeyCode::Char('j') if control => self.write("\n", controller),
            KeyCode::Enter if newline => self.write("\n", controller),
            KeyCode::Tab => self.turn(controller, 1),
            KeyCode::BackTab => self.turn(controller, -1),
            KeyCode::PageUp => {
                let more = controller
                    .model
                    .room()
                    .and_then(|room| room.first_seq())
                    .is_some_and(|seq| seq > 1);
                if self.scroll.is_top && more {
                    controller.older();
                }
                self.scroll.lines += self.scroll.page;
            }
            KeyCode::PageDown => {
                self.scroll.lines = self.scroll.lines.saturating_sub(self.scroll.page);
            }
            KeyCode::Enter => {
                self.scroll.lines = 0;
                return controller.enter(&self.composer.enter());
            }
            _ => self.composer.press(key),
        }
        Flow::On
    }

    /// Switches to the next or previous room.
    fn turn(&mut self, controller: &mut Controller, by: isize) {
        let rooms = controller.model.rooms.len() as isize;
        if rooms > 0 {
            let now = controller.model.current.map_or(if by > 0 { -1 } else { 0 }, |n| n as isize);
            controller.go((now + by).rem_euclid(rooms) as usize);
            self.scroll = Scroll::default();
        }
    }
}

fn open_room(controller: &Controller) -> Option<ConversationId> {
    controller.model.room().map(|room| room.id)
}

/// Returns the character that a key inserts, if any.
fn character(key: &KeyEvent) -> Option<char> {
    let plain = (key.modifiers - KeyModifiers::SHIFT).is_empty();
    match key.code {
        KeyCode::Char(c) if plain && key.kind != KeyEventKind::Release => Some(c),
        _ => None,
    }
}
