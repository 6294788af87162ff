//! [W3C Trace Context](https://www.w3.org/TR/trace-context/): the identity of a span, as clients and
//! nodes pass it on. It is never stored.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

/// Identifies a span. A frame between nodes carries one only if its request is sampled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceContext {
    /// The trace that the span belongs to.
    pub trace_id: [u8; 16],
    /// The span.
    pub span_id: [u8; 8],
}

/// The value of a client's `traceparent` header or envelope field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The client's span.
    pub context: TraceContext,
    /// Whether the client records this trace.
    pub is_sampled: bool,
}

impl TraceParent {
    /// Parses a value. Returns `None` if it is invalid, in which case the standard requires the
    /// receiver to serve the request and start a new trace.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let [version] = hex(fields.next()?)?;
        let (trace_id, span_id) = (hex(fields.next()?)?, hex(fields.next()?)?);
        let [flags] = hex(fields.next()?)?;
        // Later versions may append fields.
        let is_valid = version != 0xff && (version > 0 || fields.next().is_none());
        (is_valid && trace_id != [0; 16] && span_id != [0; 8]).then_some(Self {
            context: TraceContext { trace_id, span_id },
            is_sampled: flags & 1 == 1,
        })
    }
}

fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (text.len() == 2 * N && HEXLOWER.decode_mut(text.as_bytes(), &mut bytes).is_ok())
        .then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_traceparent_is_accepted() {
        let (trace, span) = ("ab".repeat(16), "cd".repeat(8));
        let context = TraceContext { trace_id: [0xab; 16], span_id: [0xcd; 8] };
        for (text, is_sampled) in [
            (format!("00-{trace}-{span}-01"), Some(true)),
            (format!("00-{trace}-{span}-02"), Some(false)),
            (format!("01-{trace}-{span}-03-later"), Some(true)),
            (format!("00-{trace}-{span}-01-later"), None),
            (format!("ff-{trace}-{span}-01"), None),
            (format!("00-{}-{span}-01", trace.to_uppercase()), None),
            (format!("00-{:032}-{span}-01", 0), None),
            (format!("00-{trace}-{:016}-01", 0), None),
            (format!("00-{trace}-{span}-é"), None),
            (format!("00-{trace}-{span}"), None),
            (String::new(), None),
        ] {
            let expected = is_sampled.map(|is_sampled| TraceParent { context, is_sampled });
            assert_eq!(TraceParent::parse(&text), expected, "{text}");
        }
    }
}
