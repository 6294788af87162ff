use std::fs;

use tempfile::TempDir;
use wire::{ConversationId, ConversationKind, Epoch, UserId};

use super::schema::FIELDS;
use super::*;
use crate::document::{Document, Floor, tag, version};
use crate::engine::{NUMBER_MAX, Order, Readable, Request};
use crate::index::{Index, Progress};
use crate::query::Query;
use crate::words::Language;

fn conversation() -> ConversationId {
    let shard = topology::World::default_world().all_shards()[0];
    ConversationId { kind: ConversationKind::Group, shard, unique: [7; 16] }
}

async fn fresh() -> (TempDir, Embedded, Opened) {
    let dir = tempfile::tempdir().unwrap();
    let engine = Embedded::new(dir.path().to_owned());
    let index = engine.open(0).await.unwrap();
    (dir, engine, index)
}

/// Commits changes, each given as seq, epoch, ver and text.
async fn commit(index: &mut Opened, changes: &[(u64, u64, u64, &str)]) -> Result<(), EngineError> {
    let batch = changes.iter().map(|&(seq, epoch, ver, text)| Document {
        tenant: None,
        conversation: conversation(),
        seq,
        version: version(Epoch(epoch), ver),
        sender: UserId::new("ann").unwrap(),
        ts_ms: seq,
        text: text.to_owned(),
        files: Vec::new(),
        language: Language::default(),
    });
    index.writer.commit(batch.collect(), "cursors".into()).await
}

async fn seqs(index: &Opened, q: &str) -> Vec<u64> {
    let conversation = conversation();
    let request = Request {
        query: Query::parse(q, Language::default()).unwrap(),
        scope: [(tag(conversation), Readable { conversation, from_seq: 1 })].into(),
        tenant: None,
        sender: None,
        has: None,
        blocked: Vec::new(),
        sent_ms: 0..=NUMBER_MAX,
        order: Order::Newest,
        after: None,
        limit: 10,
    };
    index.reader.search(Arc::new(request)).await.unwrap().iter().map(|rank| rank.seq).collect()
}

#[tokio::test]
async fn the_latest_change_wins_across_moves_forks_and_replays() {
    let (_dir, _, mut index) = fresh().await;
    // The new shard of a moved conversation is read before the old one.
    commit(&mut index, &[(1, 2, 7, "new"), (2, 2, 8, ""), (3, 2, 20, "old")]).await.unwrap();
    commit(&mut index, &[(1, 1, 2, "old"), (2, 1, 3, "old"), (1, 2, 7, "new")]).await.unwrap();
    // A fork reassigns seq 3 to another message, with a lower ver.
    commit(&mut index, &[(3, 3, 9, "new"), (4, 3, 11, "new"), (4, 3, 10, "old")]).await.unwrap();
    assert_eq!(seqs(&index, "new").await, [4, 3, 1]);
    assert!(seqs(&index, "old").await.is_empty());
}

#[tokio::test]
async fn nothing_is_created_before_a_commit_and_a_dropped_writer_releases_its_lock() {
    let (_dir, engine, mut first) = fresh().await;
    assert!(
        seqs(&first, "lamp").await.is_empty() && engine.generations().await.unwrap().is_empty()
    );
    commit(&mut first, &[(1, 1, 1, "lamp")]).await.unwrap();
    let mut second = engine.open(0).await.unwrap();
    assert_eq!(second.checkpoint.as_deref(), Some("cursors"));
    assert!(matches!(commit(&mut second, &[]).await, Err(EngineError::Unavailable(_))));
    drop(first.writer);
    commit(&mut second, &[(2, 1, 2, "lamp")]).await.unwrap();
    assert_eq!(seqs(&second, "lamp").await, [2, 1]);
}

#[tokio::test]
async fn an_index_with_the_schema_of_another_format_is_not_reported_as_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (node, zone) = ("r1/core/1".parse().unwrap(), wire::ZoneId(1));
    let check = || check_format(dir.path().to_owned(), &node, zone, None);
    let indexes = zone_dir(dir.path(), &node, zone);
    let path = indexes.join("0");
    fs::create_dir_all(&path).unwrap();
    check().await.unwrap();
    let schema = tantivy::schema::Schema::builder().build();
    let index = tantivy::Index::create_in_dir(&path, schema).unwrap();
    let mut writer = index.writer::<tantivy::TantivyDocument>(15_000_000).unwrap();
    let mut commit = writer.prepare_commit().unwrap();
    commit.set_payload(r#"{"format":1}"#);
    commit.commit().unwrap();
    assert!(matches!(Embedded::new(indexes).open(0).await, Err(EngineError::Unavailable(_))));
    assert!(matches!(check().await, Err(EngineError::Unavailable(_))));
}

#[tokio::test]
async fn a_modified_truncated_or_missing_file_is_reported_as_damage() {
    let (dir, engine, mut index) = fresh().await;
    commit(&mut index, &[(1, 1, 1, "lamp")]).await.unwrap();
    index.writer.release().await.unwrap();
    let files: Vec<_> = fs::read_dir(dir.path().join("0")).unwrap().flatten().collect();
    for file in files.iter().filter(|file| !file.file_name().to_string_lossy().starts_with('.')) {
        let (path, good) = (file.path(), fs::read(file.path()).unwrap());
        let changed = [&[!good[0]], &good[1..]].concat();
        for bad in [Some(&changed[..]), Some(&good[..good.len() / 2]), Some(&[][..]), None] {
            bad.map_or_else(|| fs::remove_file(&path), |bad| fs::write(&path, bad)).unwrap();
            assert!(matches!(engine.open(0).await, Err(EngineError::Damaged(_))), "{path:?}");
        }
        fs::write(path, good).unwrap();
        assert!(engine.open(0).await.is_ok());
    }
    engine.remove(0).await.unwrap();
    assert!(matches!(commit(&mut index, &[]).await, Err(EngineError::Damaged(_))));
}

#[tokio::test]
async fn a_purge_removes_deleted_words_from_the_segments() {
    let (dir, _, mut index) = fresh().await;
    let doc_freq = || {
        let index = tantivy::Index::open_in_dir(dir.path().join("0")).unwrap();
        let word = tantivy::Term::from_field_text(FIELDS.words, "secret");
        index.reader().unwrap().searcher().doc_freq(&word).unwrap()
    };
    commit(&mut index, &[(1, 1, 1, "secret"), (2, 1, 2, "lamp")]).await.unwrap();
    commit(&mut index, &[(1, 1, 3, "")]).await.unwrap();
    assert_eq!(doc_freq(), 1);
    index.writer.purge().await.unwrap().await.unwrap();
    assert_eq!(doc_freq(), 0);
    assert_eq!(seqs(&index, "lamp").await, [2]);
}

#[tokio::test]
async fn a_prefix_with_too_many_terms_is_not_expanded() {
    let (_dir, _, mut index) = fresh().await;
    let words: String = (0..=reader::PREFIX_TERMS_MAX).map(|n| format!("xy{n} ")).collect();
    commit(&mut index, &[(1, 1, 1, &words), (2, 1, 2, "lamp")]).await.unwrap();
    assert_eq!(seqs(&index, "xy1*").await, [1]);
    assert_eq!(seqs(&index, "xy*").await, [2, 1], "every message is a candidate");
}

#[tokio::test]
async fn an_unfinished_word_with_too_many_completions_matches_as_a_whole_word() {
    let (_dir, _, mut index) = fresh().await;
    let words: String = (0..=reader::PREFIX_TERMS_MAX).map(|n| format!("xyz{n} ")).collect();
    commit(&mut index, &[(1, 1, 1, &words), (2, 1, 2, "xyz"), (3, 1, 3, "lamp")]).await.unwrap();
    assert_eq!([seqs(&index, "xyz").await, seqs(&index, "lam").await], [[2], [3]]);
}

#[tokio::test]
async fn a_floor_deletes_only_the_earlier_messages_of_its_conversation() {
    let (_dir, _, mut index) = fresh().await;
    commit(&mut index, &[(1, 1, 1, "lamp"), (256, 1, 256, "lamp")]).await.unwrap();
    for unique in [[6; 16], [8; 16]] {
        let conversation = ConversationId { unique, ..conversation() };
        index.writer.raise_floor(Floor { conversation, first_seq: u64::MAX });
    }
    commit(&mut index, &[]).await.unwrap();
    assert_eq!(seqs(&index, "lamp").await, [256, 1]);
    index.writer.raise_floor(Floor { conversation: conversation(), first_seq: 3 });
    commit(&mut index, &[(2, 1, 2, "lamp"), (3, 1, 3, "lamp")]).await.unwrap();
    assert_eq!(seqs(&index, "lamp").await, [256, 3]);
}

#[tokio::test]
async fn an_index_with_outdated_terms_is_not_current() {
    let (_dir, _, opened) = fresh().await;
    let (progress, receiver) =
        tokio::sync::watch::channel(Progress { has_caught_up: true, ..Progress::default() });
    let index = Index::new(0, opened.reader, receiver);
    assert!(index.refresh().await);
    progress.send_modify(|it| it.has_outdated_terms = true);
    assert!(!index.refresh().await);
}
