//! Splits a byte stream into packets of a bounded size.
//!
//! Most clients retransmit a PUBLISH until it is acknowledged, however large it is. An oversized one
//! is therefore truncated, which preserves its packet identifier.

use bytes::{Buf as _, Bytes};
use mqtt_protocol_core::mqtt::common::Cursor;
use mqtt_protocol_core::mqtt::connection::{PacketBuildResult, PacketBuilder, RawPacket};
use mqtt_protocol_core::mqtt::result_code::MqttError;
use wire::limits::FRAME_BYTES;

/// Maximum size of the first packet, which is read before authentication. A token may take 8 KiB.
const CONNECT_BYTES_MAX: u32 = 16 * 1024;
/// A larger packet is not worth receiving.
const OVERSIZED_BYTES_MAX: usize = 16 << 20;
/// The length of a truncated packet, and its encoding (section 1.5.5).
const TRUNCATED_BYTES: usize = 3 << 14;
const TRUNCATED_LENGTH: [u8; 3] = [0x80, 0x80, 3];
const FIXED_HEADER_BYTES_MAX: usize = 5;

pub(super) struct Framer {
    builder: PacketBuilder,
    input: Bytes,
    /// The first bytes of the current packet.
    header: Vec<u8>,
    /// The number of bytes of the current packet that remain to be discarded.
    excess: usize,
    truncated: Option<Box<RawPacket>>,
}

impl Default for Framer {
    fn default() -> Self {
        let builder = PacketBuilder::with_maximum_packet_size(CONNECT_BYTES_MAX);
        Self { builder, input: Bytes::new(), header: Vec::new(), excess: 0, truncated: None }
    }
}

impl Framer {
    /// Raises the size limit for the packets that follow CONNECT.
    pub(super) fn raise_limit(&mut self) {
        self.builder.set_maximum_packet_size(FRAME_BYTES as u32);
    }

    pub(super) fn push(&mut self, input: Bytes) {
        debug_assert!(self.input.is_empty());
        self.input = input;
    }

    pub(super) fn is_discarding(&self) -> bool {
        self.truncated.is_some()
    }

    /// Returns the next packet and whether it is truncated, or `None` if more input is needed.
    /// `may_truncate` receives the first byte of an oversized packet.
    pub(super) fn next(
        &mut self,
        may_truncate: impl Fn(u8) -> bool,
    ) -> Result<Option<(RawPacket, bool)>, MqttError> {
        while !self.is_discarding() {
            match self.feed() {
                PacketBuildResult::Incomplete => return Ok(None),
                PacketBuildResult::Complete(raw) => {
                    self.header.clear();
                    if self.excess == 0 {
                        return Ok(Some((raw, false)));
                    }
                    self.truncated = Some(Box::new(raw));
                }
                PacketBuildResult::Error(MqttError::PacketTooLarge)
                    if may_truncate(self.header[0]) =>
                {
                    self.truncate()?
                }
                PacketBuildResult::Error(error) => return Err(error),
            }
        }
        let discarded = self.excess.min(self.input.len());
        self.consume(discarded);
        self.excess -= discarded;
        Ok(self.truncated.take_if(|_| self.excess == 0).map(|raw| (*raw, true)))
    }

    fn feed(&mut self) -> PacketBuildResult {
        let mut cursor = Cursor::new(&self.input[..]);
        let result = self.builder.feed(&mut cursor);
        let consumed = cursor.position() as usize;
        let missing = FIXED_HEADER_BYTES_MAX - self.header.len();
        self.header.extend_from_slice(&self.input[..consumed.min(missing)]);
        self.consume(consumed);
        result
    }

    fn consume(&mut self, bytes: usize) {
        self.input.advance(bytes);
        if self.input.is_empty() {
            // Release the read buffer.
            self.input = Bytes::new();
        }
    }

    /// Restarts the packet whose fixed header the builder has just rejected, with a shorter length.
    fn truncate(&mut self) -> Result<(), MqttError> {
        let digits = self.header[1..].iter().rev();
        let length = digits.fold(0_usize, |sum, digit| (sum << 7) | usize::from(digit & 0x7f));
        if !(TRUNCATED_BYTES..=OVERSIZED_BYTES_MAX).contains(&length) {
            return Err(MqttError::PacketTooLarge);
        }
        self.excess = length - TRUNCATED_BYTES;
        let header = [&self.header[..1], &TRUNCATED_LENGTH[..]].concat();
        let _incomplete = self.builder.feed(&mut Cursor::new(&header[..]));
        Ok(())
    }
}
