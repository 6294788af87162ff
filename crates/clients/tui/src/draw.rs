//! Draws one frame: rooms on the left, the transcript in the middle, members on the right and the
//! composer below.

mod transcript;

use std::time::Instant;

use control_api::text::sanitize;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Position, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Borders, Paragraph};
use wire::change::Role;
use wire::client::event::PresenceState;

use super::compose::Composer;
use super::model::{Link, Model, Room};

const ROOMS_WIDTH: u16 = 22;
const MEMBERS_WIDTH: u16 = 20;
/// Minimum screen width for showing the member list.
const SHOW_MEMBERS_WIDTH: u16 = 90;
/// Minimum screen width for showing the room list.
const SHOW_ROOMS_WIDTH: u16 = 50;
/// The composer grows with its text, up to the screen height divided by this number.
const COMPOSER_DIVISOR: u16 = 3;

/// The scroll position in the transcript.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Scroll {
    /// Number of lines hidden below the viewport.
    pub(super) lines: usize,
    /// Seq of the newest message in the previous frame. Used to keep the viewport still when
    /// messages arrive while the user is scrolled back.
    newest: u64,
    /// Number of lines per page.
    pub(super) page: usize,
    /// Whether the oldest loaded line is visible.
    pub(super) is_top: bool,
}

/// Draws a frame and returns the updated scroll position.
pub(super) fn draw(
    frame: &mut Frame<'_>,
    model: &Model,
    composer: &Composer,
    scroll: Scroll,
) -> Scroll {
    let area = frame.area();
    let rows = transcript::rows(composer.area().lines(), area.width.saturating_sub(2));
    let rows = rows.min(area.height / COMPOSER_DIVISOR).max(1);
    let [head, body, foot] =
        Layout::vertical([Constraint::Length(1), Constraint::Min(1), Constraint::Length(rows + 2)])
            .areas(area);
    let rooms = if area.width >= SHOW_ROOMS_WIDTH { ROOMS_WIDTH } else { 0 };
    let members = if area.width >= SHOW_MEMBERS_WIDTH { MEMBERS_WIDTH } else { 0 };
    let [left, middle, right] = Layout::horizontal([
        Constraint::Length(rooms),
        Constraint::Min(10),
        Constraint::Length(members),
    ])
    .areas(body);
    draw_header(frame, head, model);
    if rooms > 0 {
        draw_rooms(frame, left, model);
    }
    if members > 0 {
        draw_members(frame, right, model);
    }
    let scroll = draw_transcript(frame, middle, model, scroll);
    let status = model.transfer.clone().or_else(|| model.typing_indicator(Instant::now()));
    draw_composer(frame, foot, composer, scroll, status);
    scroll
}

fn dim() -> Style {
    Style::new().add_modifier(Modifier::DIM)
}

fn draw_header(frame: &mut Frame<'_>, area: Rect, model: &Model) {
    let identity = format!(" {} ({}) ", sanitize(model.me.as_str()), model.tenant);
    let (state, color) = match &model.link {
        Link::Connecting => ("connecting…".to_owned(), Color::Yellow),
        Link::Up { region } => (format!("● {region}"), Color::Green),
        Link::Down { reason } => (format!("○ reconnecting: {reason}"), Color::Red),
    };
    let mut spans = vec![
        Span::styled(identity, Style::new().add_modifier(Modifier::BOLD)),
        Span::styled(state, Style::new().fg(color)),
    ];
    if let Some(room) = model.room().filter(|room| !room.acting_region.is_empty()) {
        let details =
            format!("   {} is served in {}, {}", room.label(), room.acting_region, room.durability);
        spans.push(Span::styled(details, dim()));
    }
    frame.render_widget(Paragraph::new(Line::from(spans)), area);
}

fn draw_rooms(frame: &mut Frame<'_>, area: Rect, model: &Model) {
    let line = |(n, room): (usize, &Room)| {
        let unread = if room.unread > 0 { format!(" ({})", room.unread) } else { String::new() };
        let style = match (model.current == Some(n), room.unread > 0) {
            (true, _) => Style::new().add_modifier(Modifier::REVERSED),
            (false, true) => Style::new().add_modifier(Modifier::BOLD),
            (false, false) => Style::new(),
        };
        Line::styled(format!("{} {}{unread}", n + 1, room.label()), style)
    };
    let height = usize::from(area.height.saturating_sub(1));
    let skip = model.current.map_or(0, |n| (n + 1).saturating_sub(height));
    let shown: Vec<_> = model.rooms.iter().enumerate().skip(skip).take(height).map(line).collect();
    frame.render_widget(
        Paragraph::new(shown).block(Block::new().borders(Borders::RIGHT).title("rooms")),
        area,
    );
}

fn draw_members(frame: &mut Frame<'_>, area: Rect, model: &Model) {
    let Some(room) = model.room() else { return };
    let line = |member: &wire::client::event::MemberPayload| {
        let mark = match member.role {
            Role::Owner => "★ ",
            Role::Admin => "☆ ",
            Role::Member => "  ",
        };
        let name = sanitize(&member.user_id);
        let (dot, color) = match model.presence_of(&member.user_id) {
            PresenceState::Online => ("● ", Color::Green),
            PresenceState::Away => ("◐ ", Color::Yellow),
            PresenceState::Dnd => ("⊘ ", Color::Red),
            PresenceState::Offline => ("○ ", Color::DarkGray),
        };
        Line::from(vec![
            Span::styled(dot, Style::new().fg(color)),
            Span::raw(mark),
            Span::styled(name.clone(), Style::new().fg(transcript::color_of(&name))),
        ])
    };
    let lines: Vec<_> = room.members.values().take(area.height.into()).map(line).collect();
    let title = format!("{} members", room.member_count);
    frame.render_widget(
        Paragraph::new(lines).block(Block::new().borders(Borders::LEFT).title(title)),
        area,
    );
}

fn draw_transcript(frame: &mut Frame<'_>, area: Rect, model: &Model, before: Scroll) -> Scroll {
    let width = usize::from(area.width.saturating_sub(1)).max(1);
    let height = usize::from(area.height);
    let newest = model.room().and_then(Room::last_seq).unwrap_or_default();
    let new_lines = match model.room().filter(|_| before.lines > 0) {
        Some(room) => transcript::lines_after(room, before.newest, width),
        None => 0,
    };
    let below = before.lines + new_lines;
    let (lines, is_complete) = transcript::newest(model, width, height + below);
    let max_scroll = lines.len().saturating_sub(height);
    let below = below.min(max_scroll);
    let shown: Vec<_> = lines.into_iter().skip(max_scroll - below).take(height).collect();
    frame.render_widget(Paragraph::new(shown), area);
    let is_top = is_complete && below == max_scroll;
    Scroll { lines: below, newest, page: height.saturating_sub(1).max(1), is_top }
}

fn draw_composer(
    frame: &mut Frame<'_>,
    area: Rect,
    composer: &Composer,
    scroll: Scroll,
    status: Option<String>,
) {
    let title = match scroll.lines {
        0 => status.unwrap_or_else(|| composer.hint()),
        lines => format!("PgDn: {lines} newer lines"),
    };
    let block = Block::new().borders(Borders::ALL).title(title);
    let inner = block.inner(area);
    frame.render_widget(block, area);
    let text = composer.area();
    frame.render_widget(text, inner);
    let (row, column) = text.scroll_offset();
    let cursor = text.screen_cursor();
    let to_screen = |cursor: usize, scrolled: u16, size: u16| {
        let cursor = u16::try_from(cursor).unwrap_or(u16::MAX);
        cursor.saturating_sub(scrolled).min(size.saturating_sub(1))
    };
    frame.set_cursor_position(Position::new(
        inner.x + to_screen(cursor.col, column, inner.width),
        inner.y + to_screen(cursor.row, row, inner.height),
    ));
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use serde_json::json;
    use time::UtcOffset;
    use wire::{ClientMsgId, ConversationId, TenantId, UserId};

    use super::*;

    fn room() -> (Model, ConversationId) {
        let mut model =
            Model::new(UserId::new("ann").unwrap(), TenantId::new("demo").unwrap(), UtcOffset::UTC);
        model.on_connected("eu-west");
        let id = ConversationId::from_bytes(&[0x11; 23]).unwrap();
        let group = json!({"conversation_id": id, "kind": "group", "name": "plans", "zone": "z", "home_region": "r",
            "acting_region": "us-east", "durability": "multi-region", "epoch": 1, "head_seq": 0,
            "member_count": 1, "members": [{"user_id": "bob", "role": "owner", "joined_seq": 1}]});
        let n = model.upsert(&serde_json::from_value(group).unwrap());
        model.switch(n);
        (model, id)
    }

    fn say(model: &mut Model, id: ConversationId, seq: u64, body: &str) {
        let message = json!({"message_id": format!("m{seq}"), "seq": seq, "ver": seq + 1, "epoch": 1, "sender": "bob",
            "device_id": "", "ts_ms": 0, "body": body});
        model.add_message(id, &serde_json::from_value(message).unwrap(), true);
    }

    fn screen(model: &Model, text: &str, size: (u16, u16), scroll: Scroll) -> (String, Scroll) {
        let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).unwrap();
        let mut composer = Composer::new();
        composer.insert(text).unwrap();
        let mut updated = scroll;
        terminal.draw(|frame| updated = draw(frame, model, &composer, scroll)).unwrap();
        (terminal.backend().to_string(), updated)
    }

    #[test]
    fn the_room_is_drawn_at_any_screen_size() {
        let (mut model, id) = room();
        say(&mut model, id, 1, "how is everyone today?\r\n\x1b[2Jfine?");
        model.add_pending(id, &ClientMsgId::new("x").unwrap(), "fine");
        let away = json!({"user_id": "bob", "state": "away"});
        model.on_presence(serde_json::from_value(away).unwrap());
        for size in [(120, 30), (60, 10), (20, 5), (3, 2), (1, 1)] {
            let far = Scroll { lines: 99, ..Scroll::default() };
            let (screen, _) = screen(&model, "hello", size, far);
            if size.0 == 120 {
                for expected in [
                    "ann (demo)",
                    "● eu-west",
                    "#plans",
                    "00:00 bob how is everyone today?",
                    "          \u{fffd}[2Jfine?",
                    "fine  sending…",
                    "◐ ★ bob",
                    "hello",
                ] {
                    assert!(screen.contains(expected), "{expected} is not on\n{screen}");
                }
            }
        }
    }

    #[test]
    fn the_composer_grows_but_leaves_space_for_the_transcript() {
        let (mut model, id) = room();
        say(&mut model, id, 1, "hi");
        let (small, _) = screen(&model, "one\ntwo\nthree", (80, 24), Scroll::default());
        assert!(small.contains("one") && small.contains("three"), "{small}");
        let (large, _) = screen(&model, &"line\n".repeat(500), (80, 24), Scroll::default());
        assert!(large.contains("bob hi") && large.contains("Enter sends 501 lines"), "{large}");
    }

    #[test]
    fn new_messages_do_not_move_a_scrolled_back_view() {
        let (mut model, id) = room();
        (1..=50).for_each(|seq| say(&mut model, id, seq, &format!("number {seq}.")));
        let size = (80, 14);
        let (_, updated) = screen(&model, "", size, Scroll::default());
        assert!(!updated.is_top);
        let (before, updated) = screen(&model, "", size, Scroll { lines: 20, ..updated });
        assert!(before.contains("number 30.") && !before.contains("number 31."), "{before}");
        (51..=60).for_each(|seq| say(&mut model, id, seq, "one\nand another"));
        let (after, updated) = screen(&model, "", size, updated);
        assert_eq!(updated.lines, 40);
        assert!(after.contains("number 30.") && !after.contains("number 31."), "{after}");
        let (top, updated) = screen(&model, "", size, Scroll { lines: usize::MAX / 2, ..updated });
        assert!(updated.is_top && top.contains("number 1."), "{top}");
    }
}
