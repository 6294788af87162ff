//! Parser for IRC logs: `[HH:MM] <nick> text` messages, and the events and actions between them.

use std::path::Path;

use wire::{UserId, limits};

/// A parsed log file.
#[derive(Debug)]
pub struct Log {
    /// The file name as given on the command line.
    pub file: String,
    /// The messages, in order. There is at least one.
    pub lines: Vec<Line>,
    /// Counts of the lines that are not messages.
    pub skipped: Skipped,
}

/// A message in a log.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// Line number in the file, starting at 1.
    pub number: usize,
    /// Minutes since the midnight before the first message. Keeps increasing on later days.
    pub minute: u64,
    pub author: UserId,
    /// The message text, unmodified.
    pub text: String,
}

/// Counts of skipped lines, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Skipped {
    /// Lines such as `=== nick has joined`.
    pub events: u64,
    /// Lines such as ` * nick waves`.
    pub actions: u64,
    /// Lines with a nick but no text.
    pub empty: u64,
}

impl std::ops::AddAssign for Skipped {
    fn add_assign(&mut self, other: Self) {
        self.events += other.events;
        self.actions += other.actions;
        self.empty += other.empty;
    }
}

const DAY: u64 = 24 * 60;
/// Prefixes of event lines in the logs of common clients and bouncers.
const EVENTS: [&str; 4] = ["===", "---", "***", "-!-"];

enum Parsed<'a> {
    Message { minute: u64, author: UserId, text: &'a str },
    Event,
    Action,
    Empty,
    Blank,
}

/// The reason that a line is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum LineError {
    #[error("is not `[HH:MM] <nick> text`")]
    Format,
    #[error(
        "has a nick that is not a valid user ID: it is too long or contains control characters"
    )]
    Nick,
    #[error("is longer than the message limit of {} bytes", limits::BODY_BYTES)]
    Length,
}

impl Log {
    /// Reads and parses a log file.
    ///
    /// # Errors
    /// Fails if the file is missing, unreadable or not UTF-8, has an invalid line, or contains no
    /// messages.
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let text = control_api::text::read(file)?;
        let log = Self::parse(file.display().to_string(), &text)?;
        if log.lines.is_empty() {
            anyhow::bail!(
                "{}: no messages found; expected lines like `[12:30] <nick> text`",
                log.file
            );
        }
        Ok(log)
    }

    /// Parses a log. Skipping an invalid line would silently lose a message, so invalid lines are
    /// reported before anything is sent.
    pub fn parse(file: String, text: &str) -> anyhow::Result<Self> {
        let mut log = Self { file, lines: Vec::new(), skipped: Skipped::default() };
        let (mut midnight, mut last) = (0, 0);
        let mut errors = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            match parse(line) {
                Ok(Parsed::Message { minute, author, text }) => {
                    // A large step back in time means a new day. A small one is a clock adjustment.
                    if midnight + minute + DAY / 2 < last {
                        midnight += DAY;
                    }
                    last = last.max(midnight + minute);
                    log.lines.push(Line { number, minute: last, author, text: text.to_owned() });
                }
                Ok(Parsed::Event) => log.skipped.events += 1,
                Ok(Parsed::Action) => log.skipped.actions += 1,
                Ok(Parsed::Empty) => log.skipped.empty += 1,
                Ok(Parsed::Blank) => {}
                Err(reason) => errors.push((number, reason)),
            }
        }
        match errors[..] {
            [] => Ok(log),
            [(line, reason)] => anyhow::bail!("{}: line {line} {reason}", log.file),
            [(line, reason), ..] => {
                let more = errors.len() - 1;
                anyhow::bail!("{}: line {line} {reason} (and {more} more)", log.file)
            }
        }
    }
}

fn parse(line: &str) -> Result<Parsed<'_>, LineError> {
    let is_event = |text: &str| EVENTS.iter().any(|event| text.starts_with(event));
    if line.trim().is_empty() {
        return Ok(Parsed::Blank);
    }
    if is_event(line) {
        return Ok(Parsed::Event);
    }
    let (minute, rest) = parse_time(line).ok_or(LineError::Format)?;
    if is_event(rest) {
        return Ok(Parsed::Event);
    }
    if rest.trim_start().starts_with("* ") {
        return Ok(Parsed::Action);
    }
    let nick_and_text = rest.strip_prefix('<').and_then(|rest| rest.split_once('>'));
    let (nick, text) = nick_and_text.ok_or(LineError::Format)?;
    let author = UserId::new(nick).map_err(|_| LineError::Nick)?;
    match text.strip_prefix(' ') {
        Some("") => Ok(Parsed::Empty),
        None if text.is_empty() => Ok(Parsed::Empty),
        None => Err(LineError::Format),
        Some(text) if text.len() > limits::BODY_BYTES => Err(LineError::Length),
        Some(text) => Ok(Parsed::Message { minute, author, text }),
    }
}

/// Parses a `[HH:MM] ` or `[HH:MM:SS] ` prefix. Returns the minute of the day and the rest of the
/// line.
fn parse_time(line: &str) -> Option<(u64, &str)> {
    let (clock, rest) = line.strip_prefix('[')?.split_once("] ")?;
    let number = |text: &str, below: u64| {
        let digits = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        digits.then(|| text.parse::<u64>().ok()).flatten().filter(|n| *n < below)
    };
    let mut parts = clock.splitn(3, ':');
    let (hour, minute) = (number(parts.next()?, 24)?, number(parts.next()?, 60)?);
    // A leap second is written as 60.
    parts
        .next()
        .is_none_or(|second| number(second, 61).is_some())
        .then_some((hour * 60 + minute, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_line_of_arbitrary_text_is_accounted_for(text in "(\\[[0-9]{2}:[0-9]{2}\\] <?[a-z|]{0,3}>? .{0,5}\n|.{0,9}\n|=== x\n){0,20}") {
            let good: String =
                text.lines().filter(|line| parse(line).is_ok()).map(|line| format!("{line}\n")).collect();
            prop_assert_eq!(Log::parse("x".into(), &text).is_ok(), good.lines().eq(text.lines()));
            let log = Log::parse("x".into(), &good).unwrap();
            let Skipped { events, actions, empty } = log.skipped;
            let blank = good.lines().filter(|line| line.trim().is_empty()).count() as u64;
            let counted = log.lines.len() as u64 + events + actions + empty;
            prop_assert_eq!(counted + blank, good.lines().count() as u64);
            prop_assert!(log.lines.windows(2).all(|pair| pair[0].minute <= pair[1].minute));
        }
    }

    fn lines(text: &str) -> Vec<(String, String, u64)> {
        let log = Log::parse("x".into(), text).unwrap();
        log.lines
            .into_iter()
            .map(|line| (line.author.to_string(), line.text, line.minute))
            .collect()
    }

    #[test]
    fn message_text_is_preserved_byte_for_byte() {
        let text = "[12:18] <|trey|> usual, quite stable though  :)\n[12:24] <a^b`c>  /dev/hdb1  <x> \n[12:24] <ü> ☃\n";
        let message =
            |author: &str, body: &str, minute| (author.to_owned(), body.to_owned(), minute);
        assert_eq!(
            lines(text),
            [
                message("|trey|", "usual, quite stable though  :)", 738),
                message("a^b`c", " /dev/hdb1  <x> ", 744),
                message("ü", "☃", 744)
            ]
        );
    }

    #[test]
    fn lines_that_are_not_messages_are_counted() {
        let text = "--- Log opened\r\n=== nick [host] has joined #ubuntu\r\n[10:00]  * nick waves\r\n[12:15] <opteron>\r\n\
                    [12:15:07] *** Quits: nick\r\n[12:15] <delta> \r\n\r\n[09:59:60] <a> b\r\n";
        let log = Log::parse("x".into(), text).unwrap();
        assert_eq!(log.skipped, Skipped { events: 3, actions: 1, empty: 2 });
        assert_eq!((log.lines.len(), log.lines[0].number, &*log.lines[0].text), (1, 8, "b"));
    }

    #[test]
    fn an_invalid_line_is_rejected_with_its_line_number() {
        let long = format!("[10:00] <a> {}", "x".repeat(limits::BODY_BYTES + 1));
        for (line, reason) in [
            ("[24:00] <a> b", "line 2 is not"),
            ("[1:00] <a> b", "line 2 is not"),
            ("[10:00:61] <a> b", "line 2 is not"),
            ("[10:00:00:00] <a> b", "line 2 is not"),
            ("hello", "line 2 is not"),
            ("[10:00] <a>x", "line 2 is not"),
            ("[10:00] <a", "line 2 is not"),
            ("[10:00] <> x", "line 2 has a nick"),
            (&long, "line 2 is longer"),
            ("hello\nhello", "(and 1 more)"),
        ] {
            let text = format!("[10:00] <a> b\n{line}\n[10:01] <a> b\n");
            let error = Log::parse("x".into(), &text).unwrap_err().to_string();
            assert!(error.starts_with("x: ") && error.contains(reason), "{error}");
        }
    }

    #[test]
    fn time_continues_past_midnight_and_never_decreases() {
        let minutes: Vec<_> =
            lines("[23:58] <a> x\n[23:57] <a> x\n[00:01] <a> x\n[00:00] <a> x\n[12:30] <a> x\n[00:10] <a> x")
                .into_iter()
                .map(|(_, _, minute)| minute)
                .collect();
        assert_eq!(minutes, [1438, 1438, 1441, 1441, 2190, 2890]);
    }

    #[test]
    fn every_kind_of_line_end_separates_messages() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[12:30] <a> 1\r[12:31] <b> 2\r\n[12:32] <c> 3\n").unwrap();
        let lines = Log::read(file.path()).unwrap().lines;
        assert_eq!(Vec::from_iter(lines.iter().map(|line| &line.text)), ["1", "2", "3"]);
    }

    #[test]
    fn a_file_without_a_message_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("empty.txt");
        std::fs::write(&file, "").unwrap();
        assert!(Log::read(&file).unwrap_err().to_string().contains("no messages found"));
    }

    #[test]
    #[ignore = "soak: irc-logs"]
    fn real_logs_are_parsed_completely() {
        let Some(dir) = std::env::var_os("HEARTH_IRC_LOGS").map(std::path::PathBuf::from) else {
            return eprintln!("SKIPPED: set HEARTH_IRC_LOGS to a directory of IRC logs");
        };
        let entries = std::fs::read_dir(&dir).unwrap();
        let mut files = 0;
        for entry in entries
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().ends_with(".raw.txt"))
        {
            let text = std::fs::read_to_string(entry.path()).unwrap();
            let log = Log::read(&entry.path()).unwrap();
            let Skipped { events, actions, empty } = log.skipped;
            assert_eq!(
                log.lines.len() as u64 + events + actions + empty,
                text.lines().count() as u64
            );
            files += 1;
        }
        assert_ne!(files, 0, "no logs in {}", dir.display());
    }
}
