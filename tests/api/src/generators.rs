//! Adapts the schemas to client generators, so that a generated client also reads the responses of
//! later releases. `docs/reference/api.md` describes the resulting conventions.

use schemars::Schema;
use schemars::transform::{RecursiveTransform, Transform as _};
use serde_json::{Map, Value, json};

use crate::documents::{LOCAL_REF_PREFIX, Schemas, parse_head, reachable};
use crate::unions;

/// Returns the schemas as the given OpenAPI documents publish them.
pub fn for_generators(mut schemas: Schemas, openapi: &[&str], asyncapi: &str) -> Schemas {
    unions::add_events(&mut schemas, &parse_head(asyncapi));
    unions::flatten_all(&mut schemas);
    let mut roots = String::new();
    for document in openapi.iter().map(|text| parse_head(text)) {
        roots += &json!([received(&document), document["components"]]).to_string();
    }
    let responses = reachable(&roots, LOCAL_REF_PREFIX, &schemas);
    let mut adapted = Schemas::new();
    for (name, schema) in &schemas {
        let mut schema = Schema::try_from(schema.clone()).expect("a definition is a schema");
        RecursiveTransform(|schema: &mut Schema| {
            let Some(schema) = schema.as_object_mut() else { return };
            annotate(schema);
            if responses.contains(name.as_str()) {
                allow_additions(schema);
            }
        })
        .transform(&mut schema);
        adapted.insert(name.clone(), schema.to_value());
    }
    adapted
}

/// Returns the operations in the `paths` or `webhooks` of a document.
pub(crate) fn operations(items: &Value) -> impl Iterator<Item = &Value> {
    let items = items.as_object().into_iter().flat_map(Map::values);
    items.filter_map(Value::as_object).flat_map(Map::values)
}

/// Returns the parts of a document that describe what the server sends.
pub(crate) fn received(document: &Value) -> Vec<&Value> {
    let responses = operations(&document["paths"]).map(|it| &it["responses"]);
    responses.chain(operations(&document["webhooks"]).map(|it| &it["requestBody"])).collect()
}

pub(crate) fn is_integer(schema: &Map<String, Value>) -> bool {
    schema.get("type").is_some_and(|it| it == "integer" || it[0] == "integer")
}

fn annotate(schema: &mut Map<String, Value>) {
    // The default is 32 bits, which cannot hold a timestamp.
    if is_integer(schema) {
        schema.insert("format".into(), "int64".into());
    }
    // The default is a decimal, which a Kotlin client sends as a string.
    if schema.get("type").is_some_and(|it| it == "number" || it[0] == "number") {
        schema.insert("format".into(), "double".into());
    }
    // With an empty schema, the values of a Go map would be pointers to interfaces.
    if let Some(values) = schema.get_mut("additionalProperties").filter(|it| **it == json!({})) {
        *values = true.into();
    }
    // The Python generator logs errors when it tries to derive an example from such a pattern.
    if schema.get("pattern").and_then(Value::as_str).is_some_and(|it| !it.is_ascii()) {
        schema.insert("example".into(), "alice".into());
    }
}

fn allow_additions(schema: &mut Map<String, Value>) {
    if let Some(values) = schema.remove("enum") {
        schema.insert("x-extensible-enum".into(), values);
    }
    // This is the default in JSON Schema, but not in a generated Go client.
    if schema.contains_key("properties") {
        schema.insert("additionalProperties".into(), true.into());
    }
}
