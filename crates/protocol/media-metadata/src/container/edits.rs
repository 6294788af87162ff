//! Replacements of byte ranges that leave a file's length unchanged.

use std::ops::Range;

/// Overwrites `range` with `prefix`, followed by as many `fill` bytes as fit.
#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) range: Range<u64>,
    pub(super) prefix: Vec<u8>,
    pub(super) fill: u8,
}

/// Disjoint edits in file order.
#[derive(Debug, Default)]
pub struct Edits(Vec<Edit>);

impl Edits {
    /// Sorts the edits. If two overlap, the earlier one takes precedence.
    pub(super) fn new(mut edits: Vec<Edit>) -> Self {
        edits.sort_by_key(|edit| edit.range.start);
        let mut end = 0;
        edits.retain_mut(|edit| {
            if edit.range.start < end {
                edit.range.start = end;
                edit.prefix.clear();
            }
            end = end.max(edit.range.end);
            !edit.range.is_empty()
        });
        Self(edits)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        let index = self.0.partition_point(|edit| edit.range.end <= offset);
        self.0.get(index).is_some_and(|edit| edit.range.contains(&offset))
    }

    /// Edits the chunk that starts at `offset` in the file.
    pub fn apply(&self, offset: u64, chunk: &mut [u8]) {
        let end = offset + chunk.len() as u64;
        let first = self.0.partition_point(|edit| edit.range.end <= offset);
        for Edit { range, prefix, fill } in
            self.0[first..].iter().take_while(|it| it.range.start < end)
        {
            let (from, to) = (range.start.max(offset), range.end.min(end));
            let target = &mut chunk[(from - offset) as usize..(to - offset) as usize];
            target.fill(*fill);
            let prefix = prefix.iter().skip((from - range.start) as usize);
            target.iter_mut().zip(prefix).for_each(|(byte, new)| *byte = *new);
        }
    }
}
