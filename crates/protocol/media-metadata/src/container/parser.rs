//! Random access to an untrusted file, with limits on the work and memory that it can cause.

use std::ops::Range;

use bytes::{Buf as _, Bytes};

use super::edits::{Edit, Edits};

const BLOCK_BYTES: u64 = 256 << 10;
/// The largest structure that is read at once. A sample table of this size describes hours of video.
pub(super) const READ_BYTES_MAX: u64 = 8 << 20;
const EDIT_BYTES_MAX: usize = 32 << 20;
/// The cost of a read in addition to its length.
const READ_COST: u64 = 16;

/// Returns a non-empty range that lies within the file.
pub type Fetch<'a> = &'a mut dyn FnMut(Range<u64>) -> Option<Bytes>;

#[derive(Debug, Default)]
pub struct Plan {
    /// Replaces the type that was detected from the signature.
    pub content_type: Option<&'static str>,
    /// The displayed width and height.
    pub size: Option<(u32, u32)>,
    pub duration_ms: Option<u64>,
    pub edits: Edits,
    /// Whether a location may remain after the edits. If so, the file must not be served.
    pub keeps_location: bool,
}

pub(super) struct Parser<'a> {
    pub(super) end: u64,
    pub(super) plan: Plan,
    fetch: Fetch<'a>,
    /// The most recently fetched range, and its offset.
    block: (u64, Bytes),
    /// The number of bytes that may still be fetched or read, or `None` after a failure.
    budget: Option<u64>,
    edits: Vec<Edit>,
    edit_bytes: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(end: u64, fetch: Fetch<'a>) -> Self {
        let (block, budget) =
            ((0, Bytes::new()), Some(end.saturating_mul(8).saturating_add(64 << 20)));
        Self { end, plan: Plan::default(), fetch, block, budget, edits: Vec::new(), edit_bytes: 0 }
    }

    pub(super) fn finish(self) -> Option<Plan> {
        self.budget.map(|_| Plan { edits: Edits::new(self.edits), ..self.plan })
    }

    /// Fails the whole file unless a limit is met. Merely skipping a structure could leave a
    /// location in it.
    pub(super) fn require(&mut self, is_within_limit: bool) -> Option<()> {
        self.budget = self.budget.filter(|_| is_within_limit);
        self.budget.map(drop)
    }

    pub(super) fn charge(&mut self, bytes: u64) -> Option<()> {
        self.budget = self.budget?.checked_sub(bytes.saturating_add(READ_COST));
        self.budget.map(drop)
    }

    /// Reads `bytes` bytes, or fewer at the end of the file.
    pub(super) fn read(&mut self, at: u64, bytes: u64) -> Option<Fields> {
        let bytes = bytes.min(self.end.checked_sub(at)?);
        self.require(bytes <= READ_BYTES_MAX)?;
        self.charge(bytes)?;
        if bytes == 0 {
            return None;
        }
        if at < self.block.0 || at + bytes > self.block.0 + self.block.1.len() as u64 {
            // Parsers often return to a header that they have just passed.
            let start = at.saturating_sub(BLOCK_BYTES / 8);
            let end = self.end.min(at + bytes.max(BLOCK_BYTES));
            self.charge(end - start)?;
            let block = (self.fetch)(start..end).filter(|it| it.len() as u64 == end - start);
            self.require(block.is_some())?;
            self.block = (start, block?);
        }
        let from = (at - self.block.0) as usize;
        Some(Fields(self.block.1.slice(from..from + bytes as usize)))
    }

    /// Overwrites `bytes` bytes with `prefix` and then with `fill`.
    pub(super) fn overwrite(&mut self, at: u64, bytes: u64, prefix: &[u8], fill: u8) -> Option<()> {
        self.charge(0)?;
        let range = at..at.saturating_add(bytes).min(self.end);
        if !range.is_empty() {
            self.edit_bytes += size_of::<Edit>() + prefix.len();
            self.require(self.edit_bytes <= EDIT_BYTES_MAX)?;
            self.edits.push(Edit { range, prefix: prefix.to_vec(), fill });
        }
        Some(())
    }

    pub(super) fn zero(&mut self, at: u64, bytes: u64) -> Option<()> {
        self.overwrite(at, bytes, &[], 0)
    }

    /// Returns the edits so far.
    pub(super) fn edits(&self) -> Edits {
        Edits::new(self.edits.clone())
    }

    pub(super) fn edit_count(&self) -> usize {
        self.edits.len()
    }

    /// Rejects the file because a location cannot be removed. Always returns `None`.
    pub(super) fn reject_location<T>(&mut self) -> Option<T> {
        self.plan.keeps_location = true;
        None
    }

    /// Records the dimensions, unless a larger picture has been found.
    pub(super) fn add_size(&mut self, width: u64, height: u64, is_sideways: bool) {
        let (Ok(width), Ok(height)) = (u32::try_from(width), u32::try_from(height)) else { return };
        let area = |(width, height): (u32, u32)| u64::from(width) * u64::from(height);
        if area((width, height)) > self.plan.size.map_or(0, area) {
            self.plan.size = Some(if is_sideways { (height, width) } else { (width, height) });
        }
    }

    /// Records the duration, unless a longer track has been found.
    pub(super) fn add_duration(&mut self, ticks: u64, ticks_per_second: u64) {
        let ms = (u128::from(ticks) * 1000).checked_div(ticks_per_second.into());
        let ms = ms.and_then(|ms| u32::try_from(ms).ok()).filter(|ms| *ms > 0);
        self.plan.duration_ms = self.plan.duration_ms.max(ms.map(u64::from));
    }
}

/// A cursor over the fields of one structure. Each method returns `None` at its end.
#[derive(Clone)]
pub(super) struct Fields(pub(super) Bytes);

impl Fields {
    pub(super) fn skip(&mut self, bytes: usize) -> Option<&mut Self> {
        (bytes <= self.0.len()).then(|| self.0.advance(bytes))?;
        Some(self)
    }

    /// Reads a big-endian integer of up to eight bytes.
    pub(super) fn be(&mut self, bytes: usize) -> Option<u64> {
        (bytes <= self.0.len().min(8)).then(|| self.0.get_uint(bytes))
    }

    /// Reads a little-endian integer of up to eight bytes.
    pub(super) fn le(&mut self, bytes: usize) -> Option<u64> {
        (bytes <= self.0.len().min(8)).then(|| self.0.get_uint_le(bytes))
    }

    /// Reads a four-character code.
    pub(super) fn code(&mut self) -> Option<[u8; 4]> {
        self.be(4).map(|code| (code as u32).to_be_bytes())
    }
}
