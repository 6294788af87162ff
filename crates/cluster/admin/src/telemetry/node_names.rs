//! Replaces node IDs such as `r1/core/1` with names such as `eu-west/core/1` in the log.
//!
//! This is done on the formatted line, because IDs also occur inside errors, including those that
//! peers send. The `Display` form of an ID cannot change: certificates and stored rows contain it.

use std::io::{self, Write};
use std::sync::OnceLock;

use topology::World;

/// The ID, such as `r1`, and the name of each region.
static REGIONS: OnceLock<Vec<(String, String)>> = OnceLock::new();

/// Makes the log use the region names of `world`. Only the first call has an effect.
pub fn name_regions(world: &World) {
    let names = world.regions.iter().map(|it| (format!("r{}", it.id.0), it.name.to_string()));
    _ = REGIONS.set(names.collect());
}

/// Returns a writer to stderr that expects whole lines.
pub(super) fn stderr() -> impl Write {
    NamingWriter
}

struct NamingWriter;

impl Write for NamingWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let regions = REGIONS.get().map(Vec::as_slice).unwrap_or_default();
        // A server can outlive its terminal. `tracing` would report the error to stderr, and panic.
        _ = io::stderr().write_all(with_names(&String::from_utf8_lossy(line), regions).as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn with_names(mut rest: &str, regions: &[(String, String)]) -> String {
    let mut line = String::with_capacity(rest.len());
    while let Some((before, after)) = rest.split_once('/') {
        line.push_str(before);
        if ["core/", "edge/", "worker/"].iter().any(|role| after.starts_with(role))
            && let Some((id, name)) = regions.iter().find(|(id, _)| ends_with_word(&line, id))
        {
            line.truncate(line.len() - id.len());
            line.push_str(name);
        }
        line.push('/');
        rest = after;
    }
    line + rest
}

/// Returns `false` if `word` is only the end of a longer name, a path or a URI.
fn ends_with_word(text: &str, word: &str) -> bool {
    text.strip_suffix(word).is_some_and(|before| {
        before.ends_with("\x1b[0m")
            || !before.ends_with(|last: char| last.is_alphanumeric() || "/-_".contains(last))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_node_ids_are_replaced() {
        let named = |line: &str| with_names(line, &[("r1".to_owned(), "eu".to_owned())]);
        assert_eq!(
            named("r1/core/1 \"peer\":\"r1/edge/a\" via=\x1b[0mr1/worker/2\n"),
            "eu/core/1 \"peer\":\"eu/edge/a\" via=\x1b[0meu/worker/2\n"
        );
        let others = "hearth://mesh/r1/core/2 r11/core/1 far1/core/1 z1/r1/m/0 r1/x é/";
        assert_eq!(named(others), others);
    }
}
