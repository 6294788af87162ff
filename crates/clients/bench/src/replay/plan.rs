//! Assigns each message a sender, a send time and an ID. Pure, except for generating the run ID.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use wire::{ClientMsgId, ConversationId, UserId, limits};

use super::log::{Line, Log, Skipped};

/// All messages to send, with their groups and authors.
pub(super) struct Plan {
    /// A member of every group who receives all messages and sends none.
    pub(super) observer: UserId,
    pub(super) files: Vec<PlannedFile>,
    /// All messages of all files.
    pub(super) sends: Vec<Send>,
    /// Ordered by their first message.
    pub(super) authors: Vec<Author>,
    pub(super) skipped: Skipped,
}

/// A log file and its group.
pub(super) struct PlannedFile {
    /// The file name as given on the command line.
    pub(super) file: String,
    /// The group name.
    pub(super) name: String,
    /// The users with messages in this file.
    pub(super) authors: BTreeSet<UserId>,
    /// Set once the group has been created.
    pub(super) conversation: Option<ConversationId>,
}

/// A message to send.
pub(super) struct Send {
    /// Index into [`Plan::files`].
    pub(super) file: usize,
    pub(super) author: UserId,
    pub(super) text: String,
    /// The idempotency key, reused for every retry.
    pub(super) id: ClientMsgId,
    /// Send time relative to the start. Zero without `--speed`.
    pub(super) due: Duration,
}

/// A user and their messages.
pub(super) struct Author {
    pub(super) user: UserId,
    /// One lane per file in which the user has messages. A lane lists those messages in order, as
    /// indices into [`Plan::sends`].
    pub(super) lanes: Vec<Vec<usize>>,
    /// Send time of the user's first message.
    pub(super) due: Duration,
}

impl Plan {
    /// Builds the plan. With `speed`, a message's send time is its offset from the first message in
    /// the log divided by `speed`. Messages from the same minute are spread across that minute.
    ///
    /// # Errors
    /// Fails if the operating system cannot provide random numbers.
    pub(super) fn new(logs: Vec<Log>, speed: Option<f64>) -> anyhow::Result<Self> {
        let run = getrandom::u64()
            .map_err(|error| anyhow::anyhow!("failed to generate a random run ID: {error}"))?;
        Self::with_run(logs, speed, run)
    }

    fn with_run(logs: Vec<Log>, speed: Option<f64>, run: u64) -> anyhow::Result<Self> {
        let (mut files, mut sends, mut skipped) = (Vec::new(), Vec::new(), Skipped::default());
        for (file, log) in logs.into_iter().enumerate() {
            skipped += log.skipped;
            files.push(PlannedFile {
                name: group_name(&log.file),
                authors: log.lines.iter().map(|line| line.author.clone()).collect(),
                file: log.file,
                conversation: None,
            });
            let dues = due_times(&log.lines, speed);
            for (line, due) in log.lines.into_iter().zip(dues) {
                let id = ClientMsgId::new(format!("replay-{run:016x}-{file}-{}", line.number))?;
                sends.push(Send { file, author: line.author, text: line.text, id, due });
            }
        }
        let authors = authors(&sends, files.len());
        let observer = observer(&files)?;
        Ok(Self { observer, files, sends, authors, skipped })
    }

    /// Returns the conversation to which a message is sent.
    pub(super) fn conversation(&self, send: &Send) -> ConversationId {
        self.files[send.file].conversation.expect("groups are created before any message is sent")
    }
}

fn due_times(lines: &[Line], speed: Option<f64>) -> Vec<Duration> {
    let Some(speed) = speed else { return vec![Duration::ZERO; lines.len()] };
    let start = lines.first().map_or(0, |line| line.minute);
    let mut due_times = Vec::with_capacity(lines.len());
    for same_minute in lines.chunk_by(|a, b| a.minute == b.minute) {
        for n in 0..same_minute.len() {
            let minutes =
                (same_minute[0].minute - start) as f64 + n as f64 / same_minute.len() as f64;
            due_times.push(
                Duration::try_from_secs_f64(minutes * 60.0 / speed).unwrap_or(Duration::MAX / 4),
            );
        }
    }
    due_times
}

fn authors(sends: &[Send], files: usize) -> Vec<Author> {
    let mut order: Vec<_> = (0..sends.len()).collect();
    // Without `--speed`, all messages are due at once, so interleave the files line by line.
    let mut counts = vec![0; files];
    let position: Vec<usize> = sends
        .iter()
        .map(|send| {
            counts[send.file] += 1;
            counts[send.file]
        })
        .collect();
    order.sort_by_key(|&n| (sends[n].due, position[n], n));
    let mut author_index: BTreeMap<&UserId, usize> = BTreeMap::new();
    let mut authors: Vec<(Author, BTreeMap<usize, Vec<usize>>)> = Vec::new();
    for n in order {
        let send = &sends[n];
        let index = *author_index.entry(&send.author).or_insert_with(|| {
            let author = Author { user: send.author.clone(), lanes: Vec::new(), due: send.due };
            authors.push((author, BTreeMap::new()));
            authors.len() - 1
        });
        authors[index].1.entry(send.file).or_default().push(n);
    }
    authors
        .into_iter()
        .map(|(author, lanes)| Author { lanes: lanes.into_values().collect(), ..author })
        .collect()
}

/// Returns the user ID `observer`, with a numeric suffix if an author already has that name.
fn observer(files: &[PlannedFile]) -> anyhow::Result<UserId> {
    let authors = || files.iter().flat_map(|file| &file.authors);
    let numbered = (2..).map(|n| format!("observer-{n}"));
    let mut names = std::iter::once("observer".to_owned()).chain(numbered);
    let name = names.find(|name| authors().all(|author| author.as_str() != name.as_str()));
    Ok(UserId::new(name.expect("the number of authors is finite"))?)
}

fn group_name(file: &str) -> String {
    let stem = Path::new(file)
        .file_stem()
        .map(|stem| stem.to_string_lossy().into_owned())
        .unwrap_or_default();
    let mut name = if stem.is_empty() { "log".to_owned() } else { stem };
    while name.len() > limits::GROUP_NAME_BYTES {
        name.pop();
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(file: &str, lines: &[(u64, &str)]) -> Log {
        let line = |(n, (minute, author)): (usize, &(u64, &str))| Line {
            number: n + 1,
            minute: *minute,
            author: UserId::new(author).unwrap(),
            text: format!("{file} {n}"),
        };
        Log {
            file: file.into(),
            lines: lines.iter().enumerate().map(line).collect(),
            skipped: Skipped::default(),
        }
    }

    #[test]
    fn each_authors_messages_are_ordered_and_grouped_by_file() {
        let logs = vec![
            log("a.raw.txt", &[(5, "ann"), (5, "bob"), (6, "ann")]),
            log("b", &[(1, "cid"), (2, "ann")]),
        ];
        let plan = Plan::with_run(logs, None, 7).unwrap();
        let names: Vec<_> = plan.authors.iter().map(|author| author.user.as_str()).collect();
        assert_eq!(names, ["ann", "cid", "bob"]);
        assert_eq!(plan.authors[0].lanes, [vec![0, 2], vec![4]]);
        assert_eq!((plan.files[0].name.as_str(), plan.observer.as_str()), ("a.raw", "observer"));
        let ids: BTreeSet<_> = plan.sends.iter().map(|send| send.id.as_str().to_owned()).collect();
        assert_eq!(ids.len(), 5);
        assert!(plan.sends.iter().all(|send| send.due == Duration::ZERO));
    }

    #[test]
    fn speed_compresses_time_and_spreads_messages_within_a_minute() {
        let logs = vec![log("a", &[(60, "ann"), (61, "bob"), (61, "ann"), (63, "ann")])];
        let plan = Plan::with_run(logs, Some(60.0), 7).unwrap();
        let due_times: Vec<_> = plan.sends.iter().map(|send| send.due.as_secs_f64()).collect();
        assert_eq!(due_times, [0.0, 1.0, 1.5, 3.0]);
        assert_eq!(plan.authors[1].due, Duration::from_secs(1));
    }

    #[test]
    fn an_author_named_observer_keeps_that_name() {
        let logs = vec![log("a", &[(0, "observer"), (0, "observer-2")])];
        assert_eq!(Plan::with_run(logs, None, 7).unwrap().observer.as_str(), "observer-3");
    }
}
