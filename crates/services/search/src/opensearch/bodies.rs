//! The JSON bodies of OpenSearch requests. Hearth splits and stems words itself, so no plugin is
//! needed.

use serde_json::{Value, json};

use crate::config::Cluster;
use crate::document::{Document, tag};
use crate::engine::{Order, Request};
use crate::query::Clause;
use crate::words::{Terms, Vocabulary};

/// Maximum number of conversations that get a clause for their first readable seq, since a query
/// may have at most 1,024 clauses. Earlier messages of the other conversations are dropped when
/// hits are verified.
const BOUNDED_MAX: usize = 200;

pub(super) fn index(cluster: &Cluster, alias: &str) -> Value {
    let text = |options: &str| json!({"type": "text", "analyzer": "whitespace", "norms": false, "index_options": options});
    let number = json!({"type": "long"});
    json!({
        "aliases": {alias: {}},
        "settings": {
            "number_of_shards": cluster.shards,
            "number_of_replicas": cluster.replicas,
            "merge.policy.expunge_deletes_allowed": 0,
        },
        "mappings": {
            "dynamic": false,
            "_source": {"includes": ["checkpoint"]},
            "properties": {
                "tag": number, "seq": number, "ts_ms": number, "brevity": number,
                "tenant": {"type": "keyword", "doc_values": false},
                "sender": {"type": "keyword", "doc_values": false},
                "words": text("positions"),
                "stems": text("docs"),
            },
        },
    })
}

pub(super) fn bulk(documents: &[Document]) -> String {
    let mut vocabulary = Vocabulary::default();
    documents.iter().map(|it| bulk_lines(it, it.terms(&mut vocabulary))).collect()
}

/// Returns the two lines that index a document in a bulk request.
fn bulk_lines(document: &Document, terms: Terms) -> String {
    let Document { tenant, conversation, seq, version, sender, ts_ms, .. } = document;
    let Terms { words, stems, brevity } = terms;
    let id = format!("{conversation}:{seq}");
    let action = json!({"index": {"_id": id, "version": version, "version_type": "external"}});
    let fields = json!({
        "tag": tag(*conversation), "seq": seq, "ts_ms": ts_ms, "brevity": brevity,
        "tenant": tenant, "sender": sender, "words": words, "stems": stems,
    });
    format!("{action}\n{fields}\n")
}

pub(super) fn search(request: &Request) -> Value {
    let (query, sort) = match request.order {
        Order::Newest => (filter(request), &["ts_ms", "tag", "seq"][..]),
        Order::Best => (scored(request), &["_score", "brevity", "ts_ms", "tag", "seq"][..]),
    };
    let sort: Vec<Value> = sort.iter().map(|&field| json!({field: "desc"})).collect();
    let mut body = json!({
        "query": query, "sort": sort, "size": request.limit,
        "_source": false, "track_total_hits": false,
    });
    if let Some(after) = request.after {
        body["search_after"] = after.values(request.order).into();
    }
    body
}

fn scored(request: &Request) -> Value {
    let one = |filter: Value| json!({"constant_score": {"filter": filter}});
    let boosts: Vec<Value> = request.query.boosts().iter().map(|it| one(phrase(it))).collect();
    json!({"bool": {"must": one(filter(request)), "should": boosts}})
}

fn filter(request: &Request) -> Value {
    let mut all: Vec<Value> = request.query.indexed_clauses().into_iter().map(clause).collect();
    let (from, to) = (request.sent_ms.start(), request.sent_ms.end());
    all.extend([scope(request), json!({"range": {"ts_ms": {"gte": from, "lte": to}}})]);
    all.extend(request.sender.iter().map(|sender| json!({"term": {"sender": sender}})));
    all.extend(request.has.map(|kind| json!({"term": {"stems": kind.term()}})));
    json!({"bool": {"filter": all, "must_not": {"terms": {"sender": request.blocked}}}})
}

fn scope(request: &Request) -> Value {
    let mut all: Vec<_> = request.scope.iter().map(|(tag, it)| (it.from_seq, *tag)).collect();
    all.sort_unstable_by(|a, b| b.cmp(a));
    let (bounded, unbounded) = all.split_at(all.partition_point(|it| it.0 > 1).min(BOUNDED_MAX));
    if let Some(tenant) = &request.tenant {
        let below = |(seq, tag): &(u64, u64)| json!({"bool": {"filter": [{"term": {"tag": tag}}, {"range": {"seq": {"lt": seq}}}]}});
        let hidden: Vec<Value> = bounded.iter().map(below).collect();
        return json!({"bool": {"filter": {"term": {"tenant": tenant}}, "must_not": hidden}});
    }
    let unbounded: Vec<u64> = unbounded.iter().map(|(_, tag)| *tag).collect();
    let mut scopes = vec![json!({"terms": {"tag": unbounded}})];
    scopes.extend(bounded.iter().map(|(seq, tag)| {
        json!({"bool": {"filter": [{"term": {"tag": tag}}, {"range": {"seq": {"gte": seq}}}]}})
    }));
    any(&scopes)
}

fn clause(clause: &Clause) -> Value {
    match clause {
        Clause::Word { text, stem } => word(text, stem),
        Clause::Phrase(words) => phrase(words),
        Clause::Prefix(text) => prefix(text),
        Clause::Unfinished { before, text, stem } => {
            let last = any(&[word(text, stem), prefix(text)]);
            if before.is_empty() {
                last
            } else {
                json!({"bool": {"filter": [phrase(before), last]}})
            }
        }
    }
}

fn word(text: &str, stem: &str) -> Value {
    any(&["words", "stems"].map(|field| json!({"terms": {field: [text, stem]}})))
}

fn prefix(text: &str) -> Value {
    any(&["words", "stems"].map(|field| json!({"prefix": {field: text}})))
}

fn any(queries: &[Value]) -> Value {
    json!({"bool": {"should": queries, "minimum_should_match": 1}})
}

fn phrase(words: &[String]) -> Value {
    json!({"match_phrase": {"words": words.join(" ")}})
}
