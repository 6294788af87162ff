//! Compares the embedded index with plain tantivy: messages per second, bytes per message, and the
//! latency of a query filtered to 200 conversations. The texts are the logs in `HEARTH_IRC_LOGS`,
//! repeated as needed.
//!
//! `cargo run --release -p hearth-search --example speed [MESSAGES]`
//!
//! The baseline indexes text, conversation and time, and commits equally often. It stores no key,
//! version, sender or stems. Unlike a search over HTTP, neither side queries the owners of
//! conversations.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use hearth_bench::samples::Samples;
use search::document::{Document, tag};
use search::embedded::Embedded;
use search::engine::{Engine as _, NUMBER_MAX, Order, Readable, Request};
use search::query::Query;
use search::words::Language;
use tantivy::collector::TopDocs;
use tantivy::query::{BooleanQuery, QueryParser, TermSetQuery};
use tantivy::schema::{FAST, INDEXED, Schema, TEXT};
use tantivy::{Index, Term, doc};
use wire::{ConversationId, ConversationKind, UserId};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const CONVERSATIONS: usize = 2_000;
const FILTER: usize = 200;
const BATCH: usize = 20_000;
const QUERIES: usize = 1_000;
const HITS: usize = 20;
const ROWS: [&str; 8] = [
    "index, messages/s",
    "bytes per message",
    "newest, p50 ms",
    "newest, p99 ms",
    "newest, hits/query",
    "best, p50 ms",
    "best, p99 ms",
    "best, hits/query",
];

#[tokio::main]
pub(crate) async fn run(args: &[String]) -> Result<()> {
    let count = args.first().map_or(Ok(200_000), |count| count.parse())?;
    let shard = topology::World::default_world().all_shards()[0];
    let group = |_| ConversationId { kind: ConversationKind::Group, shard, unique: rand::random() };
    let groups: Vec<_> = (0..CONVERSATIONS).map(group).collect();
    let documents = documents(&groups, count)?;
    // Query words are sampled in proportion to their frequency in the texts.
    let words = documents.iter().flat_map(|document| document.text.split(' '));
    let is_plain =
        |it: &&str| (3..20).contains(&it.len()) && it.bytes().all(|b| b.is_ascii_lowercase());
    let words: Vec<&str> = words.filter(is_plain).step_by(37).take(QUERIES).collect();
    let measured = hearth(&documents, &groups[..FILTER], &words).await?;
    let bare = control(&documents, &groups[..FILTER], &words).await?;
    println!("{:22}{:>12}{:>12}{:>8}", format!("{count} messages"), "hearth", "tantivy", "ratio");
    for ((row, measured), bare) in ROWS.iter().zip(measured).zip(bare) {
        println!("{row:22}{measured:12.2}{bare:12.2}{:8.2}", measured / bare);
    }
    Ok(())
}

fn documents(groups: &[ConversationId], count: usize) -> Result<Vec<Document>> {
    let dir = std::env::var("HEARTH_IRC_LOGS")
        .map_err(|_| "set HEARTH_IRC_LOGS to the directory that contains the logs")?;
    let mut logs = String::new();
    for file in fs::read_dir(dir)?.flatten() {
        if file.file_name().to_string_lossy().ends_with(".raw.txt") {
            logs += &String::from_utf8_lossy(&fs::read(file.path())?);
        }
    }
    let messages = logs.lines().filter_map(|line| {
        let (sender, text) = line.split_once("] <")?.1.split_once("> ")?;
        Some((UserId::new(sender).ok()?, text))
    });
    let documents = messages.cycle().take(count).enumerate().map(|(n, (sender, text))| {
        let (conversation, seq) = (groups[n % groups.len()], (n / groups.len() + 1) as u64);
        let (ts_ms, text, language) = (n as u64 * 7, text.to_owned(), Language::default());
        Document {
            conversation,
            seq,
            version: seq,
            sender,
            ts_ms,
            text,
            files: Vec::new(),
            language,
        }
    });
    Ok(documents.collect())
}

async fn hearth(all: &[Document], filter: &[ConversationId], words: &[&str]) -> Result<Vec<f64>> {
    let dir = tempfile::tempdir()?;
    let mut index = Embedded::new(dir.path().to_owned()).open(0).await?;
    let started_at = Instant::now();
    for batch in all.chunks(BATCH) {
        index.writer.commit(batch.to_vec(), String::new()).await?;
    }
    index.writer.release().await?;
    let mut stats = index_stats(all.len(), started_at, &dir.path().join("0"))?;
    for order in [Order::Newest, Order::Best] {
        let search = async |word: &str| {
            let readable =
                |&conversation| (tag(conversation), Readable { conversation, from_seq: 1 });
            let request = Request {
                // The space selects whole words, which is what the control searches for.
                query: Query::parse(&format!("{word} "), Language::default())?,
                scope: filter.iter().map(readable).collect(),
                sender: None,
                has: None,
                blocked: Vec::new(),
                sent_ms: 0..=NUMBER_MAX,
                order,
                after: None,
                limit: HITS,
            };
            Ok(index.reader.search(Arc::new(request)).await?.len())
        };
        stats.extend(measure_queries(words, search).await?);
    }
    Ok(stats)
}

async fn control(all: &[Document], filter: &[ConversationId], words: &[&str]) -> Result<Vec<f64>> {
    let (dir, mut schema) = (tempfile::tempdir()?, Schema::builder());
    let text = schema.add_text_field("text", TEXT);
    let (group, ts) = (schema.add_u64_field("group", INDEXED), schema.add_u64_field("ts", FAST));
    let index = Index::create_in_dir(dir.path(), schema.build())?;
    let (started_at, mut writer) = (Instant::now(), index.writer_with_num_threads(1, 15_000_000)?);
    for batch in all.chunks(BATCH) {
        for it in batch {
            let tag = tag(it.conversation);
            writer.add_document(doc!(text => it.text.as_str(), group => tag, ts => it.ts_ms))?;
        }
        writer.commit()?;
    }
    writer.wait_merging_threads()?;
    let mut stats = index_stats(all.len(), started_at, dir.path())?;
    let (searcher, parser) =
        (index.reader()?.searcher(), QueryParser::for_index(&index, vec![text]));
    for order in [Order::Newest, Order::Best] {
        let search = async |word: &str| {
            let groups =
                TermSetQuery::new(filter.iter().map(|id| Term::from_field_u64(group, tag(*id))));
            let query =
                BooleanQuery::intersection(vec![parser.parse_query(word)?, Box::new(groups)]);
            let top = TopDocs::with_limit(HITS);
            Ok(match order {
                Order::Newest => searcher
                    .search(&query, &top.order_by_u64_field("ts", tantivy::Order::Desc))?
                    .len(),
                Order::Best => searcher.search(&query, &top.order_by_score())?.len(),
            })
        };
        stats.extend(measure_queries(words, search).await?);
    }
    Ok(stats)
}

fn index_stats(count: usize, started_at: Instant, dir: &Path) -> Result<Vec<f64>> {
    let rate = count as f64 / started_at.elapsed().as_secs_f64();
    let sizes = fs::read_dir(dir)?.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    Ok(vec![rate, sizes.sum::<u64>() as f64 / count as f64])
}

async fn measure_queries(
    words: &[&str],
    search: impl AsyncFn(&str) -> Result<usize>,
) -> Result<[f64; 3]> {
    let (mut times, mut hits) = (Samples::default(), 0);
    for word in words {
        let started_at = Instant::now();
        hits += search(word).await?;
        times.record(started_at.elapsed());
    }
    Ok([times.p50().unwrap(), times.p99().unwrap(), hits as f64 / words.len() as f64])
}
