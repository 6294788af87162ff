//! The fields of the embedded index. No field is stored, because a hit's text is read from the
//! projection.

use std::sync::LazyLock;

use tantivy::schema::{
    FAST, Field, INDEXED, IndexRecordOption, Schema, TextFieldIndexing, TextOptions,
};

pub(super) struct Fields {
    pub(super) schema: Schema,
    /// The conversation id and the seq.
    pub(super) key: Field,
    pub(super) tenant: Field,
    pub(super) conversation: Field,
    pub(super) version: Field,
    pub(super) tag: Field,
    pub(super) seq: Field,
    pub(super) ts_ms: Field,
    pub(super) brevity: Field,
    pub(super) sender: Field,
    pub(super) words: Field,
    pub(super) stems: Field,
}

pub(super) static FIELDS: LazyLock<Fields> = LazyLock::new(|| {
    let text = |tokenizer, record| {
        let indexing = TextFieldIndexing::default().set_tokenizer(tokenizer).set_fieldnorms(false);
        TextOptions::default().set_indexing_options(indexing.set_index_option(record))
    };
    let with_positions = text("whitespace", IndexRecordOption::WithFreqsAndPositions);
    let mut schema = Schema::builder();
    Fields {
        key: schema.add_bytes_field("key", INDEXED),
        tenant: schema.add_text_field("tenant", text("raw", IndexRecordOption::Basic)),
        conversation: schema.add_bytes_field("conversation", FAST),
        version: schema.add_u64_field("version", FAST),
        tag: schema.add_u64_field("tag", INDEXED | FAST),
        seq: schema.add_u64_field("seq", FAST),
        ts_ms: schema.add_u64_field("ts_ms", FAST),
        brevity: schema.add_u64_field("brevity", FAST),
        sender: schema.add_text_field("sender", text("raw", IndexRecordOption::Basic)),
        words: schema.add_text_field("words", with_positions),
        stems: schema.add_text_field("stems", text("whitespace", IndexRecordOption::Basic)),
        schema: schema.build(),
    }
});
