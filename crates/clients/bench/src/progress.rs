//! Reports progress on stderr: a progress bar on a terminal, otherwise one line per step.

use std::time::Duration;

use control_api::out;
use indicatif::{ProgressBar, ProgressStyle};

pub(super) struct Progress {
    bar: ProgressBar,
    prints_lines: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        let bar = ProgressBar::new(0);
        bar.enable_steady_tick(Duration::from_millis(250));
        Self { prints_lines: bar.is_hidden(), bar }
    }

    /// Returns a reporter that prints nothing.
    pub(super) fn none() -> Self {
        Self { bar: ProgressBar::hidden(), prints_lines: false }
    }

    /// Starts a step of unknown duration.
    pub(super) fn step(&self, name: &str) {
        self.begin(name, "{elapsed_precise} {spinner} {msg}");
    }

    /// Starts a step that lasts for `length`.
    pub(super) fn timed_step(&self, name: &str, length: Duration) {
        self.bar.set_length(length.as_millis() as u64);
        self.bar.set_position(0);
        self.begin(name, "{elapsed_precise} {bar:30} {msg}");
    }

    pub(super) fn set_elapsed(&self, elapsed: Duration) {
        self.bar.set_position(elapsed.as_millis() as u64);
    }

    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
    }

    fn begin(&self, name: &str, template: &str) {
        if self.prints_lines {
            out::note(format_args!("bench: {name}"));
        }
        self.bar.set_style(ProgressStyle::with_template(template).expect("the template is valid"));
        self.bar.set_message(name.to_owned());
    }
}
