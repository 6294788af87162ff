//! Validates exported records against `docs/reference/export.schema.json` and
//! `docs/reference/export.asyncapi.yaml`.

use std::collections::BTreeSet;

use serde_json::{Value, json};

const SCHEMA: &str = include_str!("../../../docs/reference/export.schema.json");
const ASYNCAPI: &str = include_str!("../../../docs/reference/export.asyncapi.yaml");

/// Asserts that every record is valid, that the schema describes all of their fields, and that
/// every record type occurs.
pub(super) fn assert_valid(records: &[Value]) {
    let schema: Value = serde_json::from_str(SCHEMA).unwrap();
    let mut seen = BTreeSet::new();
    let variants = schema["oneOf"].as_array().unwrap();
    for record in records {
        assert!(validate(&schema, &schema, record), "{record}");
        let n = variants.iter().position(|variant| validate(&schema, variant, record)).unwrap();
        let payload = resolve(&schema, &variants[n]["properties"]["payload"]["$ref"]);
        for (value, described) in [(record, &schema), (&record["payload"], payload)] {
            for field in value.as_object().unwrap().keys() {
                assert!(described["properties"].get(field).is_some(), "{field} of {record}");
            }
        }
        seen.insert(n);
    }
    assert_eq!(seen.len(), variants.len(), "the test produces a record of each type");
}

fn resolve<'a>(root: &'a Value, reference: &Value) -> &'a Value {
    root.pointer(&reference.as_str().unwrap()[1..]).unwrap_or_else(|| panic!("no {reference}"))
}

/// Validates `value` against `schema`. Supports only the JSON Schema keywords that the file uses,
/// and panics on any other.
fn validate(root: &Value, schema: &Value, value: &Value) -> bool {
    let chars = value.as_str().map(|text| text.chars().count());
    let length = chars.or(value.as_array().map(Vec::len)).map(|length| length as u64);
    schema.as_object().unwrap().iter().all(|(keyword, rule)| {
        let list = || rule.as_array().unwrap().iter();
        match keyword.as_str() {
            "$schema" | "$comment" | "title" | "description" | "definitions" => true,
            "$ref" => validate(root, resolve(root, rule), value),
            "const" => rule == value,
            "enum" => list().any(|allowed| allowed == value),
            "oneOf" => list().filter(|variant| validate(root, variant, value)).count() == 1,
            "required" => list().all(|field| value.get(field.as_str().unwrap()).is_some()),
            "items" => {
                value.as_array().into_iter().flatten().all(|item| validate(root, rule, item))
            }
            "additionalProperties" => {
                value.as_object().into_iter().flatten().all(|(_, item)| validate(root, rule, item))
            }
            "minimum" => value.as_u64() >= rule.as_u64(),
            "maximum" => value.as_u64() <= rule.as_u64(),
            "minLength" => length >= rule.as_u64(),
            "maxLength" | "maxItems" => length <= rule.as_u64(),
            "properties" => rule.as_object().unwrap().iter().all(|(field, schema)| {
                value.get(field).is_none_or(|value| validate(root, schema, value))
            }),
            "type" => match value {
                Value::Null => false,
                Value::Bool(_) => rule == "boolean",
                Value::Number(number) => rule == "integer" && number.is_u64(),
                Value::String(_) => rule == "string",
                Value::Array(_) => rule == "array",
                Value::Object(_) => rule == "object",
            },
            other => panic!("unsupported schema keyword {other}"),
        }
    })
}

#[test]
fn the_asyncapi_file_references_the_schema_and_its_example_is_valid() {
    let schema: Value = serde_json::from_str(SCHEMA).unwrap();
    let api: Value = serde_saphyr::from_str(ASYNCAPI).unwrap();
    assert_eq!(api["channels"]["nats"]["address"], "hearth.{tenant}.{conversation_id}");
    for sink in ["kafka", "nats"] {
        let channel = resolve(&api, &api["operations"][sink]["channel"]["$ref"]);
        let message = resolve(&api, &channel["messages"]["record"]["$ref"]);
        assert_eq!(message["payload"]["$ref"], "./export.schema.json");
        let mut example = message["examples"][0]["payload"].clone();
        assert!(validate(&schema, &schema, &example));
        example["payload"]["seq"] = json!("one");
        assert!(!validate(&schema, &schema, &example));
    }
}
