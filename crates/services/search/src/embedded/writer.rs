//! Writes batches to the embedded index.

use std::cmp::Reverse;
use std::ops::Bound;

use boxed_async::boxed_async;
use futures_util::future::try_join_all;
use tantivy::indexer::IndexWriterOptions;
use tantivy::query::RangeQuery;
use tantivy::schema::IndexRecordOption;
use tantivy::{DocSet as _, IndexReader, IndexWriter, Searcher, TERMINATED, TantivyDocument, Term};
use tasks::blocking;
use wire::ConversationId;

use super::folder::IndexDir;
use super::schema::FIELDS;
use crate::document::{Document, Floor, tag};
use crate::engine::{EngineError, Purge, Writer};
use crate::words::Vocabulary;

pub(super) struct DirWriter {
    dir: IndexDir,
    /// The tantivy writer. While open, it holds three threads and the directory's lock.
    writer: Option<IndexWriter>,
    /// The floors for the next commit.
    floors: Vec<Floor>,
}

impl DirWriter {
    pub(super) fn new(dir: IndexDir) -> Self {
        Self { dir, writer: None, floors: Vec::new() }
    }

    /// Runs `work` on a blocking thread. That thread owns the writer while it runs, and drops it if
    /// the node has stopped.
    async fn with_writer<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut IndexWriter, &IndexReader) -> tantivy::Result<T> + Send + 'static,
    ) -> Result<T, EngineError> {
        let (dir, open) = (self.dir.clone(), self.writer.take());
        let (writer, result) = blocking(move || {
            let reader = dir.open_or_create()?;
            let options = IndexWriterOptions::builder().num_merge_threads(1).build();
            let mut writer = match open {
                Some(writer) => writer,
                None => reader.searcher().index().writer_with_options(options)?,
            };
            let result = work(&mut writer, &reader)?;
            Ok::<_, EngineError>((writer, result))
        })
        .await?;
        self.writer = Some(writer);
        Ok(result)
    }
}

/// Closes the index, because a failed disk can be checked only when no file on it is open.
impl Drop for DirWriter {
    fn drop(&mut self) {
        self.dir.close();
    }
}

#[boxed_async]
impl Writer for DirWriter {
    async fn commit(
        &mut self,
        batch: Vec<Document>,
        checkpoint: String,
    ) -> Result<(), EngineError> {
        let floors = std::mem::take(&mut self.floors);
        self.with_writer(move |writer, reader| {
            add(writer, &reader.searcher(), batch)?;
            for Floor { conversation, first_seq } in floors {
                let term = |seq| Term::from_field_bytes(FIELDS.key, &key(conversation, seq));
                let below =
                    RangeQuery::new(Bound::Included(term(0)), Bound::Excluded(term(first_seq)));
                writer.delete_query(Box::new(below))?;
            }
            let mut commit = writer.prepare_commit()?;
            commit.set_payload(&checkpoint);
            commit.commit()?;
            reader.reload()
        })
        .await
    }

    fn raise_floor(&mut self, floor: Floor) {
        self.floors.push(floor);
    }

    async fn purge(&mut self) -> Result<Purge, EngineError> {
        let merges = self.with_writer(|writer, _| {
            let segments = writer.index().searchable_segment_metas()?;
            let stale = segments.iter().filter(|segment| segment.has_deletes());
            Ok(stale.map(|segment| writer.merge(&[segment.id()])).collect::<Vec<_>>())
        });
        let merges = try_join_all(merges.await?);
        Ok(Box::pin(async { Ok(merges.await.map(drop)?) }))
    }

    async fn release(&mut self) -> Result<(), EngineError> {
        let (dir, open) = (self.dir.clone(), self.writer.take());
        blocking(move || {
            if let Some(writer) = open {
                writer.garbage_collect_files().wait()?;
                // Simply dropping the writer would abandon its merges, and segments would
                // accumulate.
                writer.wait_merging_threads()?;
            }
            dir.close();
            Ok(())
        })
        .await
    }
}

fn add(writer: &IndexWriter, searcher: &Searcher, mut batch: Vec<Document>) -> tantivy::Result<()> {
    batch.sort_unstable_by_key(|it| (it.conversation, it.seq, Reverse(it.version)));
    batch.dedup_by_key(|it| (it.conversation, it.seq));
    let mut vocabulary = Vocabulary::default();
    for document in &batch {
        let key = key(document.conversation, document.seq);
        let term = Term::from_field_bytes(FIELDS.key, &key);
        if let Some(indexed) = indexed_version(searcher, &term)? {
            if indexed >= document.version {
                continue;
            }
            writer.delete_term(term);
        }
        let terms = document.terms(&mut vocabulary);
        let mut fields = TantivyDocument::with_capacity(terms.words.len() * 2 + 128);
        fields.add_bytes(FIELDS.key, &key);
        if let Some(tenant) = &document.tenant {
            fields.add_text(FIELDS.tenant, tenant.as_str());
        }
        fields.add_bytes(FIELDS.conversation, &document.conversation.to_bytes());
        fields.add_u64(FIELDS.version, document.version);
        fields.add_u64(FIELDS.tag, tag(document.conversation));
        fields.add_u64(FIELDS.seq, document.seq);
        fields.add_u64(FIELDS.ts_ms, document.ts_ms);
        fields.add_u64(FIELDS.brevity, terms.brevity);
        fields.add_text(FIELDS.sender, document.sender.as_str());
        fields.add_text(FIELDS.words, terms.words);
        fields.add_text(FIELDS.stems, terms.stems);
        writer.add_document(fields)?;
    }
    Ok(())
}

fn key(conversation: ConversationId, seq: u64) -> Vec<u8> {
    [&conversation.to_bytes()[..], &seq.to_be_bytes()].concat()
}

fn indexed_version(searcher: &Searcher, key: &Term) -> tantivy::Result<Option<u64>> {
    for segment in searcher.segment_readers() {
        let keys = segment.inverted_index(FIELDS.key)?;
        let Some(mut docs) = keys.read_postings(key, IndexRecordOption::Basic)? else { continue };
        while docs.doc() != TERMINATED {
            if !segment.is_deleted(docs.doc()) {
                return Ok(segment.fast_fields().u64("version")?.first(docs.doc()));
            }
            docs.advance();
        }
    }
    Ok(None)
}
