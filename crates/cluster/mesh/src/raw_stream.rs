//! An unframed QUIC stream, as forwarded by a relay and used underneath the TLS session of a
//! relayed channel.

use std::io::Cursor;

use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use tokio::io::{AsyncReadExt as _, Chain, Join};

/// Both directions of a stream, plus any bytes that were already read from it.
pub(crate) struct RawStream {
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    pub(crate) buffered: Bytes,
}

/// A [`RawStream`] as a single duplex byte stream.
pub(crate) type Pipe = Join<Chain<Cursor<Bytes>, RecvStream>, SendStream>;

impl RawStream {
    pub(crate) fn into_pipe(self) -> Pipe {
        tokio::io::join(Cursor::new(self.buffered).chain(self.recv), self.send)
    }
}
