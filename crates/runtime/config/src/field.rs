//! The metadata that [`section!`](crate::section!) generates for each key.

use toml::de::DeValue;

/// The declaration of one key.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    pub key: &'static str,
    pub doc: &'static str,
    pub kind: Kind,
    /// Inclusive bounds of a numeric value.
    pub range: Option<(f64, f64)>,
}

/// The way in which a key is read. The strings are TOML: an example value, or the default.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Required(&'static str),
    Optional(&'static str),
    Default(&'static str),
    Inline(&'static [Field]),
    Nested { layout: Layout, doc: &'static str, fields: &'static [Field] },
}

impl Field {
    /// The default or example value, as TOML.
    pub(crate) fn example(&self) -> &'static str {
        match self.kind {
            Kind::Required(toml) | Kind::Optional(toml) | Kind::Default(toml) => toml,
            Kind::Inline(_) | Kind::Nested { .. } => "{}",
        }
    }

    /// The TOML type of the key, taken from its example.
    pub(crate) fn type_name(&self) -> &'static str {
        DeValue::parse(self.example()).map_or("value", |value| value.get_ref().type_str())
    }
}

/// Returns the keys of a table with these fields, with inline sections expanded.
#[must_use]
pub fn leaves(fields: &'static [Field]) -> Vec<&'static Field> {
    let expand = |field: &'static Field| match field.kind {
        Kind::Inline(inner) => leaves(inner),
        _ => vec![field],
    };
    fields.iter().flat_map(expand).collect()
}

/// The TOML syntax of a subsection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// `[key]`
    Table,
    /// `[[key]]`
    Array,
    /// `[key.NAME]`
    Map,
}

/// Joins the lines of a doc comment.
pub(crate) fn one_line(doc: &str) -> String {
    doc.split_whitespace().collect::<Vec<_>>().join(" ")
}
