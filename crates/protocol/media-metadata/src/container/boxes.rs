//! The boxes of the ISO base media file format (ISO/IEC 14496-12, section 4.2), which QuickTime
//! calls atoms.

use super::parser::{Fields, Parser};

const CHILDREN_MAX: usize = 65_536;

#[derive(Clone, Copy)]
pub(super) struct Atom {
    pub(super) kind: [u8; 4],
    pub(super) start: u64,
    /// The offset after the header.
    pub(super) body: u64,
    pub(super) end: u64,
    pub(super) is_truncated: bool,
}

impl Atom {
    /// Reads a header. A box that extends beyond `limit` is truncated.
    pub(super) fn read(parser: &mut Parser<'_>, start: u64, limit: u64) -> Option<Self> {
        let mut header = parser.read(start, limit.checked_sub(start)?.min(16))?;
        let (size, kind) = (header.be(4)?, header.code()?);
        let (size, body) = match size {
            0 => (limit - start, start + 8),
            1 => (header.be(8)?, start + 16),
            size => (size, start + 8),
        };
        let end = start.saturating_add(size).min(limit);
        (body <= end).then_some(Self { kind, start, body, end, is_truncated: end - start < size })
    }

    /// Returns the box without the fields that precede its children.
    pub(super) fn after(self, bytes: u64) -> Self {
        Self { body: self.end.min(self.body + bytes), ..self }
    }

    pub(super) fn children(self, parser: &mut Parser<'_>) -> Vec<Self> {
        let (mut children, mut at) = (Vec::new(), self.body);
        while let Some(child) = Self::read(parser, at, self.end) {
            children.push(child);
            parser.require(children.len() <= CHILDREN_MAX);
            at = child.end;
        }
        children
    }

    pub(super) fn all(self, parser: &mut Parser<'_>, kind: &[u8; 4]) -> Vec<Self> {
        self.children(parser).into_iter().filter(|child| child.kind == *kind).collect()
    }

    pub(super) fn find(self, parser: &mut Parser<'_>, kind: &[u8; 4]) -> Option<Self> {
        self.all(parser, kind).first().copied()
    }

    pub(super) fn fields(self, parser: &mut Parser<'_>) -> Option<Fields> {
        parser.read(self.body, self.end - self.body)
    }

    /// Returns the version, the flags and the other fields of a "full box".
    pub(super) fn full(self, parser: &mut Parser<'_>) -> Option<(u64, u64, Fields)> {
        let mut fields = self.fields(parser)?;
        Some((fields.be(1)?, fields.be(3)?, fields))
    }

    /// Turns the box into padding.
    pub(super) fn erase(self, parser: &mut Parser<'_>) {
        let size = self.end - self.start;
        let header = match u32::try_from(size) {
            Ok(size) => [size.to_be_bytes(), *b"free"].concat(),
            Err(_) => [*b"\0\0\0\x01free", size.to_be_bytes()].concat(),
        };
        parser.overwrite(self.start, size, &header, 0);
    }
}
