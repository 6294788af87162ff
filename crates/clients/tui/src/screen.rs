//! Full-screen mode: the event loop that reads keys and draws frames.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use client::{Event, Events};
use control_api::interrupt::{Interrupted, Interrupts};
use control_api::out;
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
    let signals = [Interrupted::Interrupt, Interrupted::Terminate, Interrupted::Hangup];
    let mut interrupts = Interrupts::listen(&signals)?;
    let mut screen = Screen::enter()?;
    let result = tokio::select! {
        result = event_loop(&mut screen, &mut controller, &mut events) => result,
        interrupted = interrupts.next() => Err(interrupted.into()),
    };
    drop(screen);
    let outcome = match result {
        Ok(()) => tokio::select! {
            sent = flush_pending(&mut controller, &mut events) => sent,
            interrupted = interrupts.next() => Err(interrupted.into()),
        },
        Err(error) => Err(error),
    };
    controller.close().await;
    outcome
}

/// Waits for the messages in flight. Earlier failures are cleared, because the user has already
/// seen them.
async fn flush_pending(controller: &mut Controller, events: &mut Events) -> anyhow::Result<()> {
    controller.clear_failures();
    if controller.sending() > 0 {
        out::note("waiting for the last messages to be sent; press Ctrl-C to quit now");
    }
    while controller.sending() > 0 {
        tokio::select! {
            outcome = controller.next_outcome() => { controller.on_outcome(outcome); }
            Some(event) = events.next() => { controller.on_event(event); }
        }
    }
    controller.check_failures()
}

async fn event_loop(
    screen: &mut Screen,
    controller: &mut Controller,
    events: &mut Events,
) -> anyhow::Result<()> {
    let (mut hangup, mut keys) = (hangup()?, keys());
    let mut view =
        View { composer: Composer::new(), drafts: HashMap::new(), scroll: Scroll::default() };
    loop {
        // Discard the line-mode output, because the screen renders the model directly.
        controller.model.take_output().for_each(drop);
        let View { composer, scroll, .. } = &mut view;
        screen.0.draw(|frame| *scroll = draw::draw(frame, &controller.model, composer, *scroll))?;
        if std::mem::take(&mut controller.model.bell.is_due) {
            screen.ring()?;
        }
        if scroll.lines == 0 {
            controller.mark_read();
        }
        // A typing indicator can expire without an event, so wake up to redraw.
        let typing_expiry = controller.model.typing_expiry(Instant::now());
        let flow = tokio::select! {
            () = wait_for_expiry(typing_expiry) => Flow::Continue,
            Some(event) = events.next() => handle_burst(event, controller, events),
            outcome = controller.next_outcome() => controller.on_outcome(outcome),
            Some(input) = keys.recv() => {
                let mut burst = vec![input?];
                while burst.len() < BURST_MAX && let Ok(input) = keys.try_recv() {
                    burst.push(input?);
                }
                view.handle_burst(burst, controller)
            }
            _ = &mut hangup => return Err(Interrupted::Hangup.into()),
        };
        match flow {
            Flow::Continue => {}
            Flow::Quit => return Ok(()),
            Flow::Rejected => return controller.check_failures(),
        }
    }
}

async fn wait_for_expiry(at: Option<Instant>) {
    match at {
        // Wake up slightly later, so that the indicator has expired.
        Some(at) => tokio::time::sleep_until((at + Duration::from_millis(1)).into()).await,
        None => std::future::pending().await,
    }
}

/// Handles an event and any further events that are already queued.
fn handle_burst(event: Event, controller: &mut Controller, events: &mut Events) -> Flow {
    let mut flow = controller.on_event(event);
    for _ in 0..BURST_MAX {
        if flow != Flow::Continue {
            break;
        }
        let Some(event) = events.try_next() else { break };
        flow = controller.on_event(event);
    }
    flow
}

impl View {
    /// Handles the input received since the last frame, stopping if the user quits.
    fn handle_burst(&mut self, burst: Vec<Input>, controller: &mut Controller) -> Flow {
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
            self.insert_text(&std::mem::take(&mut typed), controller);
            let flow = match input {
                Input::Key(key) if key.kind != KeyEventKind::Release => {
                    let before = current_room(controller);
                    let flow = self.on_key(key, controller);
                    self.swap_draft(before, current_room(controller));
                    flow
                }
                Input::Paste(text) => {
                    if let Err(error) = self.composer.paste(&text) {
                        controller.model.show_status(format!("not pasted: {error}"));
                    }
                    Flow::Continue
                }
                // A resize takes effect in the next frame.
                _ => Flow::Continue,
            };
            if flow != Flow::Continue {
                return flow;
            }
        }
        self.insert_text(&typed, controller);
        controller.set_typing(!self.composer.is_empty());
        Flow::Continue
    }

    /// Swaps the composer's contents when the user switches rooms, so that each room keeps its
    /// draft.
    fn swap_draft(&mut self, from: Option<ConversationId>, to: Option<ConversationId>) {
        if let (Some(from), Some(to)) = (from, to)
            && from != to
        {
            let restored = self.drafts.remove(&to).unwrap_or_else(Composer::new);
            let unsent = std::mem::replace(&mut self.composer, restored);
            self.drafts.insert(from, unsent);
        }
    }

    fn insert_text(&mut self, typed: &str, controller: &mut Controller) {
        if typed.is_empty() {
            return;
        }
        if let Err(error) = self.composer.insert(typed) {
            controller.model.show_status(format!("input discarded: {error}"));
        }
    }

    fn on_key(&mut self, key: KeyEvent, controller: &mut Controller) -> Flow {
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        let newline = key.modifiers.intersects(KeyModifiers::ALT | KeyModifiers::SHIFT);
        match key.code {
            KeyCode::Char('c') if control => return Flow::Quit,
            KeyCode::Char('d') if control && self.composer.is_empty() => return Flow::Quit,
            KeyCode::Char('n') if control => self.cycle_room(controller, 1),
            KeyCode::Char('p') if control => self.cycle_room(controller, -1),
            KeyCode::Char('j') if control => self.insert_text("\n", controller),
            KeyCode::Enter if newline => self.insert_text("\n", controller),
            KeyCode::Tab => self.cycle_room(controller, 1),
            KeyCode::BackTab => self.cycle_room(controller, -1),
            KeyCode::PageUp => {
                let has_older = controller
                    .model
                    .room()
                    .and_then(|room| room.first_seq())
                    .is_some_and(|seq| seq > 1);
                if self.scroll.is_top && has_older {
                    controller.load_older();
                }
                self.scroll.lines += self.scroll.page;
            }
            KeyCode::PageDown => {
                self.scroll.lines = self.scroll.lines.saturating_sub(self.scroll.page);
            }
            KeyCode::Enter => {
                self.scroll.lines = 0;
                return controller.submit(&self.composer.submit());
            }
            _ => self.composer.on_key(key),
        }
        Flow::Continue
    }

    /// Switches to the next or previous room.
    fn cycle_room(&mut self, controller: &mut Controller, step: isize) {
        let rooms = controller.model.rooms.len() as isize;
        if rooms > 0 {
            let current =
                controller.model.current.map_or(if step > 0 { -1 } else { 0 }, |n| n as isize);
            controller.switch_room((current + step).rem_euclid(rooms) as usize);
            self.scroll = Scroll::default();
        }
    }
}

fn current_room(controller: &Controller) -> Option<ConversationId> {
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
