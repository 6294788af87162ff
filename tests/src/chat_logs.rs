//! Chat logs in IRC format for the replay tests.

use std::fmt::Write as _;
use std::fs;
use std::ops::Deref;
use std::path::PathBuf;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tempfile::TempDir;

// The generated logs have the same dimensions as the ubuntu-irc data set.
const FILES: u64 = 9;
const LINES: u32 = 1_250;
const AUTHORS: f64 = 120.0;

/// Includes text that needs escaping in JSON, multi-byte characters and IRC punctuation.
const WORDS: &str = "the a it is not and you try again kernel install package driver works thanks \
    why? ok, :) --> <b> \"quoted\" C:\\temp /etc/fstab https://example.org/?a=1&b=2 naïve привет 你好 🙂";

/// The paths of the log files.
///
/// These are the `*.raw.txt` files in `HEARTH_IRC_LOGS` if it is set. Otherwise the logs are
/// generated from fixed seeds, and deleted on drop.
pub struct ChatLogs {
    paths: Vec<PathBuf>,
    _generated: TempDir,
}

impl ChatLogs {
    #[must_use]
    pub fn load() -> Self {
        let generated = tempfile::tempdir().unwrap();
        let dir = std::env::var_os("HEARTH_IRC_LOGS").map(PathBuf::from).unwrap_or_else(|| {
            for n in 0..FILES {
                fs::write(generated.path().join(format!("{n}.raw.txt")), generate(n)).unwrap();
            }
            generated.path().to_owned()
        });
        let entries = fs::read_dir(&dir).expect("HEARTH_IRC_LOGS is a directory");
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.to_string_lossy().ends_with(".raw.txt"));
        paths.sort();
        assert!(!paths.is_empty(), "no *.raw.txt file in {}", dir.display());
        Self { paths, _generated: generated }
    }
}

impl Deref for ChatLogs {
    type Target = [PathBuf];

    fn deref(&self) -> &[PathBuf] {
        &self.paths
    }
}

fn generate(seed: u64) -> String {
    let mut random = StdRng::seed_from_u64(seed);
    let words: Vec<&str> = WORDS.split_whitespace().collect();
    let mut log = String::new();
    for line in 0..LINES {
        // Starts at 23:00, so that every log crosses midnight.
        let minute = 23 * 60 + line / 10;
        let time = format!("[{:02}:{:02}]", minute / 60 % 24, minute % 60);
        // Skewed, so that a few authors write most of the messages.
        let nick = format!("user|{seed}_{}", (AUTHORS * random.random::<f64>().powi(2)) as u32);
        let length = random.random_range(1..=20);
        let text: Vec<&str> = (0..length).map(|_| *words.choose(&mut random).unwrap()).collect();
        match random.random_range(0..100) {
            0..8 => writeln!(log, "=== {nick} has joined #hearth"),
            8 => writeln!(log, "{time}  * {nick} waves"),
            9 => writeln!(log, "{time} <{nick}>"),
            _ => writeln!(log, "{time} <{nick}> {}", text.join(" ")),
        }
        .unwrap();
    }
    log
}
