//! Checks that the committed reference is current and that its examples are valid.

mod conventions;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use serde_json::{Deserializer, Value};
use wire::client::{Event, Request, event};

use crate::{
    asyncapi, error_reference, export_schema, for_generators, openapi, round_trip, schemas,
};

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../../docs/reference", name].iter().collect()
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The expected content of the generated files, by name.
static FILES: LazyLock<BTreeMap<&str, String>> = LazyLock::new(|| {
    let [http, admin, stream] = ["openapi.yaml", "admin.openapi.yaml", "asyncapi.yaml"].map(read);
    let exact = schemas();
    let published = for_generators(exact.clone(), &[&http, &admin], &stream);
    BTreeMap::from([
        ("openapi.yaml", openapi(&http, &published)),
        ("admin.openapi.yaml", openapi(&admin, &published)),
        ("asyncapi.yaml", asyncapi(&stream, &http, &published)),
        ("export.schema.json", export_schema(&read("export.schema.json"), &exact)),
        ("errors.md", error_reference()),
    ])
});

#[test]
fn generated_files_are_current() {
    for (name, expected) in &*FILES {
        if fs::read_to_string(path(name)).is_ok_and(|current| current == *expected) {
            continue;
        }
        assert!(
            std::env::var("HEARTH_BLESS").as_deref() == Ok("1"),
            "docs/reference/{name} is stale: run this test with HEARTH_BLESS=1, then `npm run build`"
        );
        fs::write(path(name), expected).expect("the file is writable");
    }
}

#[test]
fn every_object_has_an_example_and_client_examples_round_trip() {
    let mut errors = Vec::new();
    for (name, schema) in schemas().iter().filter(|(_, it)| it.get("properties").is_some()) {
        let examples = schema["examples"].as_array().map(Vec::as_slice).unwrap_or_default();
        if examples.is_empty() {
            errors.push(format!("{name} has no example"));
        }
        let failures = examples.iter().filter_map(|example| round_trip(name, example)?.err());
        errors.extend(failures.map(|error| format!("{name}: {error}")));
    }
    assert!(errors.is_empty(), "fix tests/api/examples.yaml: {errors:#?}");
}

/// A `json` code block contains frames, and a `json TypeName` block contains values of that type.
#[test]
fn examples_in_the_protocol_page_are_valid() {
    let page = protocol_pages();
    let mut errors = Vec::new();
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|it| it.strip_prefix("json"));
    for (name, text) in blocks.filter_map(|block| block.split_once('\n')) {
        for value in Deserializer::from_str(text).into_iter::<Value>() {
            errors.extend(match (value, name.trim()) {
                (Err(error), _) => Some(format!("{text}: {error}")),
                (Ok(value), "") => (!is_frame(&value)).then(|| format!("{value} is not a frame")),
                (Ok(value), name) => {
                    round_trip(name, &value).unwrap_or(Err(format!("unknown type {name}"))).err()
                }
            });
        }
    }
    assert!(errors.is_empty(), "fix docs/reference/protocol.md or its parts: {errors:#?}");
}

/// Returns the text of the protocol's entry page, followed by that of its parts.
fn protocol_pages() -> String {
    let mut text = read("protocol.md");
    for entry in fs::read_dir(path("protocol")).expect("the folder is readable") {
        let part = entry.expect("the folder is readable").path();
        text.push_str(&fs::read_to_string(part).expect("the page is readable"));
    }
    text
}

fn is_frame(value: &Value) -> bool {
    let text = value.to_string();
    Request::parse(&text).is_ok()
        || event::parse(&text).is_ok_and(|(_, event)| !matches!(event, Event::Unknown(_)))
}
