//! Splits standard input at LF, CRLF and CR.

use std::io;

use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};

pub(super) struct LineReader<R> {
    reader: BufReader<R>,
    /// The bytes of the next line that have been read so far.
    partial: Vec<u8>,
    /// Whether the last line ended with a CR, so that an LF still belongs to it.
    is_after_cr: bool,
    /// Number of bytes read.
    pub(super) bytes: u64,
}

impl<R: AsyncRead + Unpin> LineReader<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader: BufReader::new(reader), partial: Vec::new(), is_after_cr: false, bytes: 0 }
    }

    /// Returns the next line without its terminator, or `None` at the end of the input. Of a line
    /// with more than `max` bytes, it may return only a part that is longer than that. Cancel safe.
    pub(super) async fn next(&mut self, max: usize) -> io::Result<Option<Vec<u8>>> {
        while self.partial.len() <= max {
            let buffer = self.reader.fill_buf().await?;
            let Some(piece) = buffer.split_inclusive(|byte| is_line_end(*byte)).next() else {
                break;
            };
            if !(self.is_after_cr && piece == b"\n") {
                self.partial.extend_from_slice(piece);
            }
            self.is_after_cr = piece.ends_with(b"\r");
            let len = piece.len();
            self.reader.consume(len);
            self.bytes += len as u64;
            if self.partial.pop_if(|last| is_line_end(*last)).is_some() {
                return Ok(Some(std::mem::take(&mut self.partial)));
            }
        }
        Ok((!self.partial.is_empty()).then(|| std::mem::take(&mut self.partial)))
    }
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}
