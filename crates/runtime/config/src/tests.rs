use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::*;

crate::section! {
    /// A named item.
    #[derive(Debug)]
    struct Item {
        /// Its name.
        name: String = required(r#""one""#),
        /// How many. Never zero.
        count: u16 = default("3") in 1..=9,
    }
}

crate::section! {
    /// The listener,
    /// on two lines.
    #[derive(Clone, Debug)]
    struct Listener: Default {
        /// Address.
        bind: SocketAddr = default(r#""127.0.0.1:1""#),
        /// Aliases.
        also: Option<Vec<Located<String>>> = optional(r#"["a"]"#),
        /// Timeout.
        timeout as "timeout_ms": Duration = default("20") => Duration::from_millis,
    }
    validate Listener::validate;
}

impl Listener {
    fn validate(&self, table: &Table<'_>) {
        if self.also.is_some() && self.bind.port() == 1 && self.timeout.is_zero() {
            table.error("conflict", "change one");
        }
    }
}

crate::section! {
    /// The file.
    #[derive(Debug)]
    struct File {
        head: Item = inline(),
        listener: Listener = nested(),
        more: Vec<Located<Item>> = nested(),
        named: BTreeMap<char, Item> = nested(),
        extra: Option<Item> = nested(),
    }
}

fn read(text: &str) -> Result<File, String> {
    parse(text, |table| table.read()).map_err(|errors| errors.to_string())
}

#[test]
fn absent_keys_have_their_defaults() {
    let file = read("name = \"x\"").unwrap();
    assert_eq!((file.head.name.as_str(), file.head.count), ("x", 3));
    assert_eq!(file.listener.bind.port(), 1);
    assert!(file.listener.also.is_none() && file.extra.is_none());
    assert!(file.more.is_empty() && file.named.is_empty());
    assert_eq!(Listener::default().timeout, Duration::from_millis(20));
}

#[test]
fn given_values_are_read_with_their_lines() {
    let text = "name = 'x'\ncount = 7\n[listener]\nbind = '[::1]:5'\nalso = [\n'b']\n\
                [[more]]\nname = 'y'\n[named.k]\nname = 'z'\n[extra]\nname = 'e'\n";
    let file = read(text).unwrap();
    assert_eq!((file.head.count, file.listener.bind.port()), (7, 5));
    let also = file.listener.also.unwrap();
    assert_eq!((also[0].as_str(), also[0].line), ("b", 6));
    assert_eq!((file.more[0].line, file.more[0].name.as_str()), (7, "y"));
    assert_eq!((&*file.named[&'k'].name, &*file.extra.unwrap().name), ("z", "e"));
}

#[test]
fn every_error_is_reported_with_its_line_and_a_hint() {
    let text = "count = 'many'\nnmae = 1\n[listener]\nbind = 'here'\ncolour = 'red'\n\
                [[more]]\ncount = 10\n[lisener]\n[named.long]\nname = 'x'\n[named.k]\n";
    let expected = [
        "line 1: missing key \"name\"; example: name = \"one\" (Its name)",
        "line 1: invalid type for \"count\": expected integer, found string; example: count = 3 (How many)",
        "line 2: unknown key \"nmae\"; did you mean \"name\"?",
        "line 4: invalid value for \"bind\": invalid socket address syntax; example: bind = ",
        "line 5: unknown key \"colour\" in [listener]; valid keys are bind, also, timeout_ms",
        "line 6: missing key \"name\" in [[more]]; example: ",
        "line 7: count = 10 is out of range; use a value from 1 to 9",
        "line 8: unknown key \"lisener\"; did you mean \"listener\"?",
        "line 9: invalid name \"long\" in [named]: ",
        "line 11: missing key \"name\" in [named.k]",
    ];
    let errors = read(text).unwrap_err();
    assert_eq!(errors.lines().count(), expected.len(), "{errors}");
    for (line, expected) in errors.lines().zip(expected) {
        assert!(line.starts_with(expected), "{line}");
    }
}

#[test]
fn validation_does_not_run_on_fallback_values() {
    let text = "name = 'x'\n[listener]\nalso = []\ntimeout_ms = 0\n";
    assert_eq!(read(text).unwrap_err(), "line 2: conflict; change one");
    assert!(!read(&format!("{text}bind = 2")).unwrap_err().contains("conflict"));
}

#[test]
fn syntax_errors_and_misplaced_values_are_reported() {
    assert!(read("name = ").unwrap_err().contains("line 1: invalid TOML"));
    assert!(read("name = 'x'\nlistener = 3").unwrap_err().contains("under a [listener] header"));
    assert!(read("name = 'x'\nmore = 3").unwrap_err().contains("under a [[more]] header"));
    assert!(read("name = 'x'\n[more]").unwrap_err().contains("write the header as [[more]]"));
}

#[test]
fn a_character_that_only_looks_like_syntax_is_named() {
    assert!(read("name\u{a0}= 'x'").unwrap_err().contains("U+00A0"));
    assert!(read("name = \u{201c}x\u{201d}").unwrap_err().contains("U+201C"));
    assert!(!read("name = '\u{e4}").unwrap_err().contains("U+"));
}

#[test]
fn a_name_in_another_case_is_suggested() {
    assert_eq!(suggest("GLOBAL", ["eu", "global"]).unwrap(), "did you mean \"global\"?");
}

#[test]
fn a_missing_file_is_named() {
    let error = load(Path::new("/nowhere/core.toml"), |table| table.read::<Item>()).unwrap_err();
    assert!(error.to_string().starts_with("cannot read /nowhere/core.toml: "), "{error}");
}

#[test]
fn load_errors_are_one_line_that_names_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, "count = -1\n").unwrap();
    let error = load(&path, |table| table.read::<Item>()).unwrap_err().to_string();
    assert!(error.contains("node.toml, line 1: ") && error.contains(" | line 1: "), "{error}");
    assert!(!error.contains('\n'));
}

#[test]
fn the_example_documents_every_key_and_is_valid() {
    let text = example("A file.", &File::FIELDS[..3]);
    assert!(text.starts_with("# A file.\n#\n# Commented-out keys"), "{text}");
    assert!(
        text.contains("\n\n# Its name.\nname = \"one\"\n\n# How many. Never zero.\n#count = 3\n")
    );
    assert!(text.contains("# The listener,\n# on two lines.\n[listener]\n# Address.\n#bind = "));
    read(&text).unwrap();
    let uncommented = text.replace("\n#also", "\nalso");
    assert_eq!(*read(&uncommented).unwrap().listener.also.unwrap()[0], "a");
}

#[test]
fn the_reference_lists_types_ranges_and_defaults() {
    let text = reference(File::FIELDS);
    for expected in [
        "| `name` | string | required | Its name. Example: `\"one\"` |",
        "| `count` | integer, 1 to 9 | `3` | How many. Never zero. |",
        "### `[listener]`\n\nThe listener, on two lines.",
        "| `also` | array | unset |",
        "### `[[more]]`",
        "### `[named.NAME]`",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[test]
fn paths_are_relative_to_the_configuration_file() {
    for (file, path, resolved) in [
        ("/etc/hearth/core.toml", "ca.pem", "/etc/hearth/ca.pem"),
        ("/etc/hearth/core.toml", "/ca.pem", "/ca.pem"),
        ("core.toml", "ca.pem", "ca.pem"),
    ] {
        assert_eq!(resolve_path(Path::new(file), Path::new(path)), Path::new(resolved));
    }
}
