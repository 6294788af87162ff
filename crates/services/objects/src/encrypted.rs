//! Streams objects to and from the format of [`encryption::object`]. No byte is returned before its
//! segment has been authenticated.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use encryption::object::{
    Decryptor, Encryptor, HEADER_BYTES, SEGMENT_BYTES, STORED_SEGMENT_BYTES, stored_range,
};
use encryption::{DecryptError, ZoneKeys};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::ObjectStore;
use service::Body;
use wire::command::Refusal;

use super::{Chunks, Path, damaged, read_stored, unavailable};

type ByteStream<'a> = BoxStream<'a, Result<Bytes, Refusal>>;

pub(super) fn encrypt<'a>(keys: &ZoneKeys, key: &Path, chunks: Chunks<'a>) -> ByteStream<'a> {
    let mut encryptor = Encryptor::new(keys, key.as_ref());
    let segments = Reader::new(chunks.boxed()).segments(SEGMENT_BYTES);
    segments.map_ok(move |plain| Bytes::from(encryptor.encrypt(&plain))).boxed()
}

pub(super) async fn read(
    objects: &dyn ObjectStore,
    keys: &ZoneKeys,
    key: &Path,
    range: Option<Range<u64>>,
) -> Result<Body, Refusal> {
    let header = 0..HEADER_BYTES as u64;
    let body = match range.as_ref().map(stored_range) {
        Some(stored) if stored.start > header.end => {
            let first = read_stored(objects, key, Some(header)).await?;
            first.chain(read_stored(objects, key, Some(stored)).await?).boxed()
        }
        stored => read_stored(objects, key, stored.map(|stored| 0..stored.end)).await?,
    };
    let (mut reader, wanted) = (Reader::new(body), range.unwrap_or(0..u64::MAX));
    let header = reader.read(HEADER_BYTES).await?;
    let decryptor = Decryptor::new(keys, key.as_ref(), &header, wanted.start).await;
    let decryptor = decryptor.map_err(|error| match error {
        DecryptError::KeyUnavailable { .. } => unavailable(&error),
        DecryptError::UnknownVersion(_) | DecryptError::Invalid => damaged(),
    })?;
    Ok(decrypt(reader, decryptor, wanted))
}

fn decrypt(reader: Reader<'static>, mut decryptor: Decryptor, wanted: Range<u64>) -> Body {
    const SEGMENT: u64 = SEGMENT_BYTES as u64;
    let indexes = stream::iter(wanted.start / SEGMENT..wanted.end.div_ceil(SEGMENT));
    let segments = indexes.zip(reader.segments(STORED_SEGMENT_BYTES));
    let plain = segments.map(move |(index, segment)| -> Result<Bytes, Refusal> {
        let plain = Bytes::from(decryptor.decrypt(&segment?).map_err(|_| damaged())?);
        let within = |offset: u64| offset.saturating_sub(index * SEGMENT).min(plain.len() as u64);
        Ok(plain.slice(within(wanted.start) as usize..within(wanted.end) as usize))
    });
    plain.try_filter(|bytes| std::future::ready(!bytes.is_empty())).boxed()
}

/// Regroups a stream into pieces of given sizes.
pub(crate) struct Reader<'a> {
    chunks: ByteStream<'a>,
    /// The unread part of the last chunk.
    rest: Bytes,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(chunks: ByteStream<'a>) -> Self {
        Self { chunks, rest: Bytes::new() }
    }

    /// Returns `size` bytes, or fewer if the stream ends.
    pub(crate) async fn read(&mut self, size: usize) -> Result<Bytes, Refusal> {
        let mut piece = BytesMut::new();
        while piece.len() < size {
            if self.rest.is_empty() {
                let Some(chunk) = self.chunks.try_next().await? else { break };
                self.rest = chunk;
            }
            piece.extend_from_slice(&self.rest.split_to(self.rest.len().min(size - piece.len())));
        }
        Ok(piece.freeze())
    }

    /// Yields pieces of `size` bytes, and finally one that is shorter or empty.
    fn segments(self, size: usize) -> ByteStream<'a> {
        Box::pin(stream::try_unfold(Some(self), move |reader| async move {
            let Some(mut reader) = reader else { return Ok(None) };
            let piece = reader.read(size).await?;
            let next = (piece.len() == size).then_some(reader);
            Ok::<_, Refusal>(Some((piece, next)))
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Storage;
    use super::*;

    fn encrypted(storage: Storage) -> Storage {
        storage.with_keys(Some(Arc::new(ZoneKeys::fixed([1; 32]))))
    }

    async fn get(storage: &Storage, key: &str, range: Option<Range<u64>>) -> Option<Bytes> {
        let body = storage.read_range(&key.into(), range).await.ok()?;
        object_store::collect_bytes(body, None).await.ok()
    }

    #[tokio::test]
    async fn sizes_and_ranges_are_exact_around_segment_boundaries() {
        let root = tempfile::tempdir().unwrap();
        let storage = encrypted(Storage::local(root.path().into(), 0).await.unwrap());
        let edges = [0, 1, SEGMENT_BYTES - 1, SEGMENT_BYTES, SEGMENT_BYTES + 1, 2 * SEGMENT_BYTES];
        for size in edges {
            let content: Bytes = (0..size).map(|n| (n % 251) as u8).collect();
            let chunks: Vec<_> =
                content.chunks(9_999).map(|it| Ok(content.slice_ref(it))).collect();
            let writer = storage.writer("a/b".into(), "", "");
            writer.put_stream(&mut stream::iter(chunks)).await.unwrap();
            assert_eq!(get(&storage, "a/b", None).await.unwrap(), content);
            assert_eq!(storage.size(&"a/b".into()).await.unwrap(), size as u64);
            assert_eq!(storage.list(&"a".into()).await.unwrap()[0].size, size as u64);
            for start in edges {
                for end in edges.into_iter().filter(|end| start < *end && *end <= size) {
                    let part = get(&storage, "a/b", Some(start as u64..end as u64)).await;
                    assert!(part.unwrap() == content[start..end], "{start}..{end} of {size}");
                }
            }
        }
    }

    #[tokio::test]
    async fn a_truncated_reordered_or_renamed_object_is_rejected() {
        let raw = Storage::in_memory();
        let storage = encrypted(raw.clone());
        storage.writer("a".into(), "", "").put(vec![7; 2 * SEGMENT_BYTES].into()).await.unwrap();
        let stored = get(&raw, "a", None).await.unwrap();
        let (header, body) = stored.split_at(HEADER_BYTES);
        let parts: Vec<_> = body.chunks(STORED_SEGMENT_BYTES).collect();
        for (key, bytes, is_valid) in [
            ("a", stored.to_vec(), true),
            ("b", stored.to_vec(), false),
            ("a", Vec::new(), false),
            ("a", header.to_vec(), false),
            ("a", [header, parts[0], parts[1]].concat(), false),
            ("a", [header, parts[0], parts[2]].concat(), false),
            ("a", [header, parts[1], parts[0], parts[2]].concat(), false),
        ] {
            raw.writer(key.into(), "", "").put(bytes.into()).await.unwrap();
            assert_eq!(get(&storage, key, None).await.is_some(), is_valid);
        }
    }
}
