//! Checks the conventions that generated clients depend on, which the hand-written parts of the
//! documents must follow too. `tests/generated` runs such clients.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::FILES;
use crate::generators::{is_integer, operations, received};

const DOCUMENTS: [&str; 2] = ["openapi.yaml", "admin.openapi.yaml"];

/// The operations with an identity token that reject `Hearth-User`, besides those of encryption.
const OWN_IDENTITY_ONLY: [&str; 3] = ["createStreamToken", "poll", "readEvents"];

fn parse(name: &str) -> Value {
    serde_saphyr::from_str(&FILES[name]).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns all objects that a generator reaches from `pending`.
fn objects<'a>(document: &'a Value, mut pending: Vec<&'a Value>) -> Vec<&'a Map<String, Value>> {
    let (mut found, mut followed) = (Vec::new(), BTreeSet::new());
    while let Some(value) = pending.pop() {
        pending.extend(value.as_array().into_iter().flatten());
        let Some(object) = value.as_object() else { continue };
        let children = object.iter().filter(|(key, _)| !key.starts_with("x-"));
        pending.extend(children.map(|(_, child)| child));
        if let Some(target) = value["$ref"].as_str().filter(|it| followed.insert(*it)) {
            let resolved = target.strip_prefix('#').and_then(|it| document.pointer(it));
            pending.push(resolved.unwrap_or_else(|| panic!("{target} is not in the same file")));
        }
        found.push(object);
    }
    found
}

/// OpenAPI Generator limits the number of aliases, and other tools reject them.
#[test]
fn the_documents_have_no_yaml_aliases() {
    for line in DOCUMENTS.into_iter().flat_map(|name| FILES[name].lines()) {
        let has_anchor = [": &", "- &", "[&", ", &"].iter().any(|it| line.contains(it));
        assert!(!has_anchor, "use $ref instead of an anchor: {line}");
    }
}

#[test]
fn integers_have_64_bits_and_unions_are_flat() {
    for document in DOCUMENTS.map(parse) {
        for object in objects(&document, vec![&document]) {
            let is_narrow = is_integer(object) && !object.contains_key("format");
            assert!(!is_narrow, "add `format: int64` to {}", json!(object));
            let overflows = object.get("maximum").is_some_and(|it| it.is_u64() && !it.is_i64());
            assert!(!overflows, "the maximum exceeds int64 in {}", json!(object));
            let is_union = object.contains_key("oneOf")
                || object.get("anyOf").is_some_and(|choices| choices[1]["type"] != "null");
            assert!(!is_union, "use one object with `x-one-of` for {}", json!(object));
        }
    }
}

#[test]
fn responses_may_gain_values_and_fields() {
    for document in DOCUMENTS.map(parse) {
        for object in objects(&document, received(&document)) {
            let schema = json!(object);
            let is_closed = object.contains_key("enum") || object.contains_key("const");
            assert!(!is_closed, "use `x-extensible-enum` in {schema}");
            assert_ne!(schema["additionalProperties"], false, "{schema}");
            let is_strict = schema["required"].is_array() && schema["additionalProperties"] != true;
            assert!(!is_strict, "add `additionalProperties: true` to {schema}");
        }
    }
}

#[test]
fn client_operations_take_the_acting_user_as_their_last_parameter() {
    for operation in operations(&parse("openapi.yaml")["paths"]) {
        let id = operation["operationId"].as_str().expect("every operation has an id");
        assert_ne!(operation["tags"][0], "admin", "move {id} to admin.openapi.yaml");
        let is_expected = operation["security"].is_null()
            && operation["tags"][0] != "encryption"
            && !OWN_IDENTITY_ONLY.contains(&id);
        let last = operation["parameters"].as_array().and_then(|it| it.last());
        let is_present = last.is_some_and(|it| it["$ref"] == "#/components/parameters/HearthUser");
        assert_eq!(is_present, is_expected, "the parameter HearthUser of {id}");
    }
}
