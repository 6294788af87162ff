//! Generates example files and reference tables from section declarations.

use std::fmt::Write as _;

use crate::field::{leaves, one_line};
use crate::{Field, Kind, Layout};

/// The plain keys under one TOML header. The header of the root table is empty.
struct Block {
    header: String,
    doc: &'static str,
    keys: Vec<&'static Field>,
}

fn blocks(path: &str, header: String, doc: &'static str, fields: &'static [Field]) -> Vec<Block> {
    let mut all = vec![Block { header, doc, keys: Vec::new() }];
    for field in leaves(fields) {
        let Kind::Nested { layout, doc, fields } = field.kind else {
            all[0].keys.push(field);
            continue;
        };
        let dot = if path.is_empty() { "" } else { "." };
        let name = if layout == Layout::Map { ".NAME" } else { "" };
        let path = format!("{path}{dot}{}{name}", field.key);
        let header =
            if layout == Layout::Array { format!("[[{path}]]") } else { format!("[{path}]") };
        let doc = if field.doc.is_empty() { doc } else { field.doc };
        all.extend(blocks(&path, header, doc, fields));
    }
    all.retain(|block| !block.keys.is_empty());
    all
}

/// Returns a TOML file that documents every key. Keys that are not required are commented out.
#[must_use]
pub fn example(intro: &str, fields: &'static [Field]) -> String {
    let comment =
        |doc: &str| -> String { doc.lines().flat_map(|line| ["# ", line.trim(), "\n"]).collect() };
    let mut text = comment(intro);
    text +=
        "#\n# Commented-out keys show the default value, or an example if marked as optional.\n";
    for Block { header, doc, keys } in blocks("", String::new(), "", fields) {
        if !header.is_empty() {
            _ = write!(text, "\n{}{header}", comment(doc));
        }
        for field in keys {
            let (prefix, suffix) = match field.kind {
                Kind::Required(_) => ("", ""),
                Kind::Optional(_) => ("#", "  # optional"),
                _ => ("#", ""),
            };
            let (doc, key, value) = (comment(field.doc), field.key, field.example());
            _ = writeln!(text, "\n{doc}{prefix}{key} = {value}{suffix}");
        }
    }
    text
}

/// Returns Markdown with one table per section, under third-level headings.
#[must_use]
pub fn reference(fields: &'static [Field]) -> String {
    let mut text = String::new();
    for Block { header, doc, keys } in blocks("", String::new(), "", fields) {
        if !header.is_empty() {
            _ = writeln!(text, "\n### `{header}`\n\n{}", one_line(doc));
        }
        text += "\n| Key | Type | Default | Description |\n|---|---|---|---|\n";
        for field in keys {
            let (default, example) = match field.kind {
                Kind::Required(toml) => ("required".to_owned(), format!(" Example: `{toml}`")),
                Kind::Optional(toml) => ("unset".to_owned(), format!(" Example: `{toml}`")),
                _ => (format!("`{}`", field.example()), String::new()),
            };
            let range = field.range.map(|(min, max)| format!(", {min} to {max}"));
            let (kind, range) = (field.type_name(), range.unwrap_or_default());
            let (key, doc) = (field.key, one_line(field.doc));
            _ = writeln!(text, "| `{key}` | {kind}{range} | {default} | {doc}{example} |");
        }
    }
    text
}
