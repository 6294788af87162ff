//! IRC logs, which are the input of `hearth replay`.

use bench::replay::log::{self, Log, Skipped};
use wire::limits;

use crate::ERROR_BYTES_MAX;

const SEED: &str = "=== ann has joined #tea\n[23:58] <ann> hello, bob: tea?\n[23:59]  * bob nods\n\
                    [00:01:59] <bob> yes  \n[00:02] <bob>\n\n";

fuzz!([SEED], |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    let Log { lines, skipped, .. } = match Log::parse(String::new(), text) {
        Ok(log) => log,
        Err(error) => return assert!(error.to_string().len() <= ERROR_BYTES_MAX, "{error}"),
    };
    let Skipped { events, actions, empty } = skipped;
    let blank = text.lines().filter(|line| line.trim().is_empty()).count();
    let skipped = usize::try_from(events + actions + empty).expect("the line count fits in usize");
    assert_eq!(lines.len() + skipped + blank, text.lines().count());
    assert!(lines.is_sorted_by_key(|line| line.minute));
    let sendable = |line: &log::Line| (1..=limits::BODY_BYTES).contains(&line.text.len());
    assert!(lines.iter().all(sendable));
});
