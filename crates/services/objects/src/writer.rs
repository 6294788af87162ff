//! Writes a stream as one object, using bounded memory. The object appears atomically.

use std::sync::Arc;

use bytes::Bytes;
use encryption::ZoneKeys;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{Attributes, MultipartUpload, ObjectStore};
use service::Body;
use wire::command::Refusal;

use super::checksums::{Builder, Checksums};
use super::space::Disk;
use super::{Chunks, encrypted, failed, folder};

/// The minimum part size of S3. Some providers require all parts except the last to have the same
/// size.
const PART_BYTES: usize = 5 << 20;

pub struct Writer {
    objects: Arc<dyn ObjectStore>,
    key: Path,
    attributes: Attributes,
    /// The disk of a folder, or `None` for a bucket.
    disk: Option<Disk>,
    keys: Option<Arc<ZoneKeys>>,
    /// The multipart upload, started when the first part is full.
    upload: Option<Box<dyn MultipartUpload>>,
}

impl Writer {
    pub(super) fn new(
        objects: Arc<dyn ObjectStore>,
        key: Path,
        attributes: Attributes,
        disk: Option<Disk>,
        keys: Option<Arc<ZoneKeys>>,
    ) -> Self {
        Self { objects, key, attributes, disk, keys, upload: None }
    }

    /// Lets a small object that must not be rejected use the reserve of a folder's disk.
    #[must_use]
    pub fn using_reserve(mut self) -> Self {
        self.disk = self.disk.map(|disk| Disk { reserve_bytes: 0, ..disk });
        self
    }

    pub async fn put(self, bytes: Bytes) -> Result<(), Refusal> {
        self.put_stream(&mut stream::iter([Ok(bytes)])).await
    }

    /// # Errors
    /// Returns the error of the stream or of the storage. No object has been written in that case.
    pub async fn put_stream(self, chunks: Chunks<'_>) -> Result<(), Refusal> {
        let Some(keys) = &self.keys else { return self.store(chunks).await };
        let mut encrypted = encrypted::encrypt(keys, &self.key, chunks);
        self.store(&mut encrypted).await
    }

    /// Like [`Writer::put_stream`], and returns what a [verified read](crate::verified) needs. The
    /// estimate only chooses the size of the blocks.
    pub async fn put_with_checksums(
        self,
        body: Body,
        estimated_bytes: u64,
    ) -> Result<Checksums, Refusal> {
        let mut checksums = Builder::new(estimated_bytes);
        let mut measured = body.inspect_ok(|chunk| checksums.update(chunk)).boxed();
        self.put_stream(&mut measured).await?;
        drop(measured);
        Ok(checksums.finish())
    }

    async fn store(mut self, chunks: Chunks<'_>) -> Result<(), Refusal> {
        if let Some(disk) = self.disk {
            return folder::write(disk, &self.key, chunks).await;
        }
        let written = self.write(chunks).await;
        if let (Err(_), Some(upload)) = (&written, &mut self.upload) {
            // If this also fails, the bucket's lifecycle rule removes the parts.
            let _ = upload.abort().await;
        }
        written
    }

    async fn write(&mut self, chunks: Chunks<'_>) -> Result<(), Refusal> {
        let mut buffer = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            buffer.extend_from_slice(&chunk);
            while buffer.len() > PART_BYTES {
                let rest = buffer.split_off(PART_BYTES);
                self.put_part(std::mem::replace(&mut buffer, rest)).await?;
            }
        }
        let Some(upload) = &mut self.upload else {
            let options = self.attributes.clone().into();
            let put = self.objects.put_opts(&self.key, buffer.into(), options);
            return put.await.map(drop).map_err(failed);
        };
        upload.put_part(buffer.into()).await.map_err(failed)?;
        upload.complete().await.map(drop).map_err(failed)
    }

    async fn put_part(&mut self, part: Vec<u8>) -> Result<(), Refusal> {
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => {
                let options = self.attributes.clone().into();
                self.objects.put_multipart_opts(&self.key, options).await.map_err(failed)?
            }
        };
        self.upload.insert(upload).put_part(part.into()).await.map_err(failed)
    }
}
