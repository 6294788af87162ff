//! Reads values from a parsed TOML table and reports those that are missing, unknown or invalid.

use std::ops::{Deref, Range};

use serde::de::value::{
    BoolDeserializer, Error as ValueError, I64Deserializer, SeqDeserializer, StrDeserializer,
    UnitDeserializer,
};
use serde::de::{Deserialize, DeserializeOwned, Deserializer};
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

use crate::field::one_line;
use crate::{Diagnostics, Field, Kind, suggest};

/// A value or section with its line number, for errors that are found after reading.
#[derive(Clone, Debug)]
pub struct Located<T> {
    pub value: T,
    pub line: usize,
}

impl<T> Deref for Located<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Located<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<T>::deserialize(deserializer)?;
        Ok(Self { line: spanned.span().start, value: spanned.into_inner() })
    }
}

/// Parses a document. The spans in the result hold line numbers instead of byte offsets, which is
/// how line numbers reach [`Located`] through serde.
pub(crate) fn parse<'a>(text: &'a str, errors: &Diagnostics) -> Option<DeTable<'a>> {
    let newlines: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let line = |span: Range<usize>| newlines.partition_point(|offset| *offset < span.start) + 1;
    let (root, syntax_errors) = DeTable::parse_recoverable(text);
    for error in &syntax_errors {
        let problem = format!("invalid TOML: {}", error.message());
        let line = error.span().map_or(1, line);
        errors.add(line, problem, syntax_hint(text.lines().nth(line - 1).unwrap_or_default()));
    }
    syntax_errors.is_empty().then(|| table_with_lines(root.into_inner(), &line))
}

/// Names a character that a word processor or a web page has put in place of a space or a quote.
fn syntax_hint(line: &str) -> String {
    let is_disguised =
        |c: &char| (!c.is_ascii() && crate::text::is_blank(*c)) || matches!(c, '‘'..='„');
    match line.chars().find(is_disguised) {
        Some(c) => format!("replace U+{:04X} with a plain space or quote", u32::from(c)),
        None => "see https://toml.io for the syntax".to_owned(),
    }
}

fn table_with_lines<'a>(table: DeTable<'a>, line: &dyn Fn(Range<usize>) -> usize) -> DeTable<'a> {
    let entries = table.into_iter().map(|(key, value)| {
        let line_no = line(key.span());
        (Spanned::new(line_no..line_no, key.into_inner()), value_with_lines(value, line))
    });
    entries.collect()
}

fn value_with_lines<'a>(
    value: Spanned<DeValue<'a>>,
    line: &dyn Fn(Range<usize>) -> usize,
) -> Spanned<DeValue<'a>> {
    let line_no = line(value.span());
    let value = match value.into_inner() {
        DeValue::Table(table) => DeValue::Table(table_with_lines(table, line)),
        DeValue::Array(items) => {
            DeValue::Array(items.into_iter().map(|item| value_with_lines(item, line)).collect())
        }
        scalar => scalar,
    };
    Spanned::new(line_no..line_no, value)
}

/// A table of the file that is being read.
#[derive(Clone)]
pub struct Table<'a> {
    /// `None` if the file does not have this table.
    entries: Option<&'a DeTable<'a>>,
    /// Dotted path from the root.
    path: String,
    is_array_item: bool,
    accepts_single_tables: bool,
    line: usize,
    errors: &'a Diagnostics,
}

impl<'a> Table<'a> {
    pub(crate) fn root(entries: &'a DeTable<'a>, errors: &'a Diagnostics) -> Self {
        let (entries, path) = (Some(entries), String::new());
        Self { entries, path, is_array_item: false, accepts_single_tables: false, line: 1, errors }
    }

    /// Accepts `[key]` in place of an array `[[key]]` with one element.
    #[must_use]
    pub fn accept_single_tables(&self) -> Self {
        Self { accepts_single_tables: true, ..self.clone() }
    }

    #[must_use]
    pub fn line(&self) -> usize {
        self.line
    }

    #[must_use]
    pub fn errors(&self) -> &'a Diagnostics {
        self.errors
    }

    /// Reports an error at the table's header.
    pub fn error(&self, problem: impl Into<String>, hint: impl Into<String>) {
        self.errors.add(self.line, problem, hint);
    }

    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub fn reject_unknown(&self, known: &[&str]) {
        for key in self.keys().filter(|key| !known.contains(key)) {
            self.reject_key(key, known);
        }
    }

    pub(crate) fn reject_key(&self, key: &str, known: &[&str]) {
        let line = self.get(key).map_or(self.line, |value| value.span().start);
        let hint = suggest(key, known.iter().copied())
            .unwrap_or_else(|| format!("valid keys are {}", known.join(", ")));
        self.errors.add(line, format!("unknown key \"{key}\"{}", self.location()), hint);
    }

    /// Reports an error if the key is absent.
    pub fn require(&self, field: &Field) {
        if !self.contains(field.key) {
            let problem = format!("missing key \"{}\"{}", field.key, self.location());
            self.invalid(self.line, problem, example_hint(field));
        }
    }

    /// Returns the subtable `[key]`, which is empty if absent.
    #[must_use]
    pub fn table(&self, key: &str) -> Option<Self> {
        match self.get(key) {
            Some(value) => self.child(key, value, false),
            None => {
                Some(Self { entries: None, path: self.path_of(key), is_array_item: false, ..*self })
            }
        }
    }

    /// Returns the subtables `[[key]]` in file order.
    #[must_use]
    pub fn tables(&self, key: &str) -> Vec<Self> {
        let Some(value) = self.get(key) else { return Vec::new() };
        match value.get_ref() {
            DeValue::Array(items) => {
                items.iter().filter_map(|item| self.child(key, item, true)).collect()
            }
            DeValue::Table(_) if !self.accepts_single_tables => {
                let hint = format!("write the header as [[{}]]", self.path_of(key));
                self.invalid(value.span().start, format!("\"{key}\" must be an array"), hint);
                Vec::new()
            }
            _ => self.child(key, value, true).into_iter().collect(),
        }
    }

    /// Reads one value. If it is invalid, reports that and falls back to the default, or to `None`
    /// for an `Option`, so that the rest of the file can still be checked.
    #[doc(hidden)]
    #[must_use]
    pub fn value<T: DeserializeOwned>(&self, field: &Field) -> Option<T> {
        if let Some(value) = self.checked(field) {
            match T::deserialize(ValueDeserializer::from(value.clone())) {
                Ok(value) => return Some(value),
                Err(error) => self.reject_value(field, value, &error),
            }
        }
        let Kind::Default(toml) = field.kind else {
            return T::deserialize(UnitDeserializer::<ValueError>::new()).ok();
        };
        let default = plain_value(toml)
            .map_or_else(|| ValueDeserializer::parse(toml).and_then(T::deserialize), Ok);
        Some(default.expect("a declared default has the type of its field"))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn fallbacks(&self) -> usize {
        self.errors.fallbacks.get()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.entries.into_iter().flat_map(DeTable::keys).map(|key| key.get_ref().as_ref())
    }

    /// Converts the name of an entry to the key type of a map.
    pub(crate) fn parse_key<K: DeserializeOwned>(&self, name: &str) -> Option<K> {
        let report = |error: ValueError| {
            let line = self.get(name).map_or(self.line, |value| value.span().start);
            let problem = format!("invalid name \"{name}\"{}: {error}", self.location());
            self.invalid(line, problem, "choose another name");
        };
        K::deserialize(StrDeserializer::new(name)).map_err(report).ok()
    }

    fn get(&self, key: &str) -> Option<&'a Spanned<DeValue<'a>>> {
        self.entries?.get(key)
    }

    /// Returns the value if it is present and within its range.
    fn checked(&self, field: &Field) -> Option<&'a Spanned<DeValue<'a>>> {
        if matches!(field.kind, Kind::Required(_)) {
            self.require(field);
        }
        let value = self.get(field.key)?;
        if let Some((min, max)) = field.range
            && let Ok(number) = f64::deserialize(ValueDeserializer::from(value.clone()))
            && !(min..=max).contains(&number)
        {
            let problem = format!("{} = {number} is out of range", field.key);
            self.invalid(value.span().start, problem, format!("use a value from {min} to {max}"));
            return None;
        }
        Some(value)
    }

    fn reject_value(&self, field: &Field, value: &Spanned<DeValue<'_>>, error: &toml::de::Error) {
        let (key, expected, actual) = (field.key, field.type_name(), value.get_ref().type_str());
        let problem = if expected == actual {
            format!("invalid value for \"{key}\": {}", error.message())
        } else {
            format!("invalid type for \"{key}\": expected {expected}, found {actual}")
        };
        self.invalid(error.span().unwrap_or(value.span()).start, problem, example_hint(field));
    }

    fn invalid(&self, line: usize, problem: String, hint: impl Into<String>) {
        self.errors.fallbacks.set(self.fallbacks() + 1);
        self.errors.add(line, problem, hint);
    }

    fn child(
        &self,
        key: &str,
        value: &'a Spanned<DeValue<'a>>,
        is_array_item: bool,
    ) -> Option<Self> {
        let (entries, line) = (value.get_ref().as_table(), value.span().start);
        let child = Self { entries, path: self.path_of(key), is_array_item, line, ..*self };
        if entries.is_none() {
            let hint = format!("put its keys under a {} header", child.header());
            self.invalid(line, format!("\"{key}\" must be a table"), hint);
        }
        entries.map(|_| child)
    }

    fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    fn header(&self) -> String {
        if self.is_array_item { format!("[[{}]]", self.path) } else { format!("[{}]", self.path) }
    }

    /// Returns ` in [header]` for use in messages, or an empty string for the root table.
    #[must_use]
    pub fn location(&self) -> String {
        if self.path.is_empty() { String::new() } else { format!(" in {}", self.header()) }
    }
}

/// Reads the usual kinds of default without the TOML parser, which would dominate the time for a
/// world with many tenants.
fn plain_value<T: DeserializeOwned>(toml: &str) -> Option<T> {
    let value: Result<T, ValueError> = if let Ok(number) = toml.parse() {
        T::deserialize(I64Deserializer::new(number))
    } else if let Ok(flag) = toml.parse() {
        T::deserialize(BoolDeserializer::new(flag))
    } else if toml == "[]" {
        T::deserialize(SeqDeserializer::new(std::iter::empty::<()>()))
    } else {
        let text =
            toml.strip_prefix('"')?.strip_suffix('"').filter(|it| !it.contains(['"', '\\']))?;
        T::deserialize(StrDeserializer::new(text))
    };
    value.ok()
}

fn example_hint(field: &Field) -> String {
    let doc = one_line(field.doc);
    let summary = doc.split(". ").next().unwrap_or_default().trim_end_matches('.');
    format!("example: {} = {} ({summary})", field.key, field.example())
}
