//! Runs a search request on the embedded index.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::Arc;

use boxed_async::boxed_async;
use tantivy::query::{
    BooleanQuery, ConstScoreQuery, EnableScoring, Occur, PhraseQuery, Query, RangeQuery, TermQuery,
    TermSetQuery,
};
use tantivy::schema::{Field, IndexRecordOption};
use tantivy::{DocId, Searcher, SegmentReader, Term};
use tasks::blocking;
use wire::ConversationId;

use super::folder::IndexDir;
use super::schema::FIELDS;
use crate::engine::{EngineError, Order, Rank, Reader, Request};
use crate::query::Clause;

/// Maximum number of terms, over all segments, to which a prefix is expanded. A broader prefix is
/// checked only against the text of the candidates, and an unfinished word counts as finished.
pub(super) const PREFIX_TERMS_MAX: usize = 16_384;

#[boxed_async]
impl Reader for IndexDir {
    async fn search(&self, request: Arc<Request>) -> Result<Vec<Rank>, EngineError> {
        let dir = self.clone();
        blocking(move || {
            let Some(reader) = dir.reader()? else { return Ok(Vec::new()) };
            Ok(top_ranks(&reader.searcher(), &request)?)
        })
        .await
    }
}

fn top_ranks(searcher: &Searcher, request: &Request) -> tantivy::Result<Vec<Rank>> {
    let mut clauses = Vec::new();
    for candidate in request.query.indexed_clauses() {
        clauses.extend(clause(searcher, candidate)?);
    }
    let filter = filter(request, clauses);
    let weight = match request.order {
        Order::Newest => filter.weight(EnableScoring::disabled_from_searcher(searcher))?,
        Order::Best => {
            scored(request, filter).weight(EnableScoring::enabled_from_searcher(searcher))?
        }
    };
    let mut top = BinaryHeap::<Reverse<(Rank, usize, DocId)>>::new();
    for (ordinal, segment) in searcher.segment_readers().iter().enumerate() {
        let column = |name| segment.fast_fields().u64(name).map(|it| it.first_or_default_col(0));
        let (times, tags, seqs) = (column("ts_ms")?, column("tag")?, column("seq")?);
        let mut collect = |doc: DocId, score: u64, brevity: u64| {
            let (ts_ms, tag, seq) = (times.get_val(doc), tags.get_val(doc), seqs.get_val(doc));
            let rank = Rank { score, brevity, ts_ms, tag, seq, conversation: None };
            let is_full = top.len() >= request.limit;
            let qualifies =
                !is_full || top.peek().is_some_and(|Reverse((lowest, ..))| rank > *lowest);
            if qualifies && !segment.is_deleted(doc) && matches_filters(request, rank) {
                top.push(Reverse((rank, ordinal, doc)));
                if is_full {
                    top.pop();
                }
            }
        };
        match request.order {
            Order::Newest => weight.for_each_no_score(segment, &mut |docs| {
                docs.iter().for_each(|doc| collect(*doc, 0, 0));
            })?,
            Order::Best => {
                let brevities = column("brevity")?;
                weight.for_each(segment, &mut |doc, score| {
                    collect(doc, score as u64, brevities.get_val(doc));
                })?;
            }
        }
    }
    let mut ranks = Vec::new();
    for Reverse((mut rank, ordinal, doc)) in top.into_sorted_vec() {
        if request.tenant.is_some() {
            rank.conversation = conversation_of(&searcher.segment_readers()[ordinal], doc)?;
        }
        ranks.push(rank);
    }
    Ok(ranks)
}

fn conversation_of(segment: &SegmentReader, doc: DocId) -> tantivy::Result<Option<ConversationId>> {
    let mut bytes = Vec::new();
    if let Some(column) = segment.fast_fields().bytes("conversation")?
        && let Some(ordinal) = column.ords().first(doc)
    {
        column.ord_to_bytes(ordinal, &mut bytes)?;
    }
    Ok(ConversationId::from_bytes(&bytes).ok())
}

/// Checks the numeric conditions. As query clauses, they would need one clause per conversation.
fn matches_filters(request: &Request, rank: Rank) -> bool {
    let readable = request.scope.get(&rank.tag);
    request.after.is_none_or(|after| rank < Rank { conversation: None, ..after })
        && request.sent_ms.contains(&rank.ts_ms)
        && readable.map_or(request.tenant.is_some(), |readable| rank.seq >= readable.from_seq)
}

fn scored(request: &Request, filter: BooleanQuery) -> BooleanQuery {
    let one = |query| Box::new(ConstScoreQuery::new(query, 1.0)) as Box<dyn Query>;
    let mut clauses = vec![(Occur::Must, one(Box::new(filter)))];
    clauses.extend(request.query.boosts().iter().map(|words| (Occur::Should, one(phrase(words)))));
    BooleanQuery::new(clauses)
}

fn filter(request: &Request, clauses: Vec<Box<dyn Query>>) -> BooleanQuery {
    let mut all: Vec<_> = clauses.into_iter().map(|clause| (Occur::Must, clause)).collect();
    let tags = request.scope.keys().map(|tag| Term::from_field_u64(FIELDS.tag, *tag));
    let scope = match &request.tenant {
        Some(tenant) => term(FIELDS.tenant, tenant.as_str()),
        None => Box::new(TermSetQuery::new(tags)),
    };
    all.push((Occur::Must, scope));
    all.extend(request.sender.iter().map(|it| (Occur::Must, term(FIELDS.sender, it.as_str()))));
    all.extend(request.has.map(|kind| (Occur::Must, term(FIELDS.stems, kind.term()))));
    if !request.blocked.is_empty() {
        let users = request.blocked.iter();
        let senders = users.map(|user| Term::from_field_text(FIELDS.sender, user.as_str()));
        all.push((Occur::MustNot, Box::new(TermSetQuery::new(senders))));
    }
    BooleanQuery::new(all)
}

/// Returns the queries that a candidate for this clause must match.
fn clause(searcher: &Searcher, clause: &Clause) -> tantivy::Result<Vec<Box<dyn Query>>> {
    Ok(match clause {
        Clause::Word { text, stem } => vec![word(text, stem)],
        Clause::Phrase(words) => vec![phrase(words)],
        Clause::Prefix(text) => prefix(searcher, text)?.into_iter().collect(),
        Clause::Unfinished { before, text, stem } => {
            let last = any(prefix(searcher, text)?.into_iter().chain([word(text, stem)]));
            if before.is_empty() { vec![last] } else { vec![phrase(before), last] }
        }
    })
}

fn word(text: &str, stem: &str) -> Box<dyn Query> {
    let forms = std::iter::once(text).chain((stem != text).then_some(stem));
    any(forms.flat_map(|form| [term(FIELDS.words, form), term(FIELDS.stems, form)]))
}

/// Returns `None` if the prefix is too broad to expand.
fn prefix(searcher: &Searcher, first: &str) -> tantivy::Result<Option<Box<dyn Query>>> {
    let (last, mut count) = (format!("{first}{}", char::MAX), 0);
    let mut ranges: Vec<Box<dyn Query>> = Vec::new();
    for field in [FIELDS.words, FIELDS.stems] {
        for segment in searcher.segment_readers() {
            let index = segment.inverted_index(field)?;
            let mut terms = index.terms().range().ge(first).le(&last).into_stream()?;
            while terms.advance() {
                count += 1;
                if count > PREFIX_TERMS_MAX {
                    return Ok(None);
                }
            }
        }
        let bound = |text: &str| Bound::Included(Term::from_field_text(field, text));
        ranges.push(Box::new(RangeQuery::new(bound(first), bound(&last))));
    }
    Ok(Some(any(ranges)))
}

fn any(queries: impl IntoIterator<Item = Box<dyn Query>>) -> Box<dyn Query> {
    Box::new(BooleanQuery::union(queries.into_iter().collect()))
}

fn phrase(words: &[String]) -> Box<dyn Query> {
    if let [word] = words {
        return term(FIELDS.words, word);
    }
    let terms = words.iter().map(|word| Term::from_field_text(FIELDS.words, word));
    Box::new(PhraseQuery::new(terms.collect()))
}

fn term(field: Field, text: &str) -> Box<dyn Query> {
    Box::new(TermQuery::new(Term::from_field_text(field, text), IndexRecordOption::Basic))
}
