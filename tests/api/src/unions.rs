//! Describes each union as one object with the fields of all its variants, and lists the variants
//! in `x-one-of`. Generated clients reject a variant that a `oneOf` lacks, and the default Kotlin
//! client cannot read a `oneOf` at all.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use crate::documents::{LOCAL_REF_PREFIX, Schemas};

/// The fields that contain events. Their Rust type is raw JSON.
const EVENT_LISTS: [(&str, &str); 2] = [("PollResponse", "events"), ("ChangesResponse", "changes")];

struct Variant<'a> {
    name: &'a str,
    fields: Map<String, Value>,
}

/// Adds `ServerEvent` and `EventPayload` for the server's messages in the AsyncAPI document.
pub(crate) fn add_events(schemas: &mut Schemas, asyncapi: &Value) {
    let (mut types, mut exact, mut variants) = (Vec::new(), Vec::new(), Vec::new());
    let messages = asyncapi["operations"]["sendToClient"]["messages"].as_array();
    for name in messages.into_iter().flatten().filter_map(ref_name) {
        let own = &asyncapi["components"]["messages"][name]["payload"]["allOf"][1];
        let payload = &own["properties"]["payload"];
        let choices = payload["anyOf"].as_array().map_or(vec![payload], Vec::from_iter);
        for choice in choices.into_iter().filter_map(ref_name) {
            let mut fields = fields(&schemas[choice]);
            // Only HTTP responses have it, and `conversation.updated` has a map of that name.
            if choice == "MePayload" {
                fields.remove("roles");
            }
            variants.push(Variant { name, fields });
        }
        let own = own.to_string().replace("./openapi.yaml#", "#");
        let mut own: Value = serde_json::from_str(&own).expect("it is still JSON");
        own["required"] = json!(["type", "payload"]);
        exact.push(own);
        types.push(name);
    }
    let payload = json!({
        "type": "object",
        "description": "The fields of all event payloads. The event's `type` determines which are present.",
        "properties": merge(&variants, schemas),
    });
    let mut event = schemas["Envelope"].clone();
    event["description"] = "An event, in the form of a stream frame.".into();
    event["properties"]["type"]["enum"] = types.into();
    event["properties"]["payload"] = reference("EventPayload");
    event["x-one-of"] = exact.into();
    schemas.extend([("ServerEvent".into(), event), ("EventPayload".into(), payload)]);
    for (name, field) in EVENT_LISTS {
        let response = schemas.get_mut(name).expect("it is listed in types.rs");
        response["properties"][field]["items"] = reference("ServerEvent");
    }
}

/// Replaces every `oneOf` of named objects.
pub(crate) fn flatten_all(schemas: &mut Schemas) {
    let originals = schemas.clone();
    for schema in schemas.values_mut() {
        let Some(choices) = schema.as_object_mut().and_then(|it| it.remove("oneOf")) else {
            continue;
        };
        let variant = |choice| {
            let name = ref_name(choice).expect("every variant has a title");
            Variant { name, fields: fields(&originals[name]) }
        };
        let variants: Vec<_> = choices.as_array().into_iter().flatten().map(variant).collect();
        schema["type"] = "object".into();
        schema["properties"] = merge(&variants, &originals).into();
        schema["x-one-of"] = choices;
    }
}

fn merge(variants: &[Variant<'_>], schemas: &Schemas) -> Map<String, Value> {
    let mut uses = BTreeMap::<&str, BTreeMap<&str, &Value>>::new();
    for variant in variants {
        for (field, schema) in &variant.fields {
            uses.entry(field).or_default().insert(variant.name, schema);
        }
    }
    let merged =
        uses.iter().map(|(field, uses)| ((*field).into(), merge_field(field, uses, schemas)));
    merged.collect()
}

/// Returns the schema that covers a field in all variants that have it.
fn merge_field(field: &str, uses: &BTreeMap<&str, &Value>, schemas: &Schemas) -> Value {
    let names = uses.keys().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
    let mut shapes: Vec<Value> = uses.values().map(|it| shape(it, schemas)).collect();
    shapes.dedup();
    let mut merged = json!({});
    if !shapes.contains(&merged) {
        assert!(
            shapes.len() == 1,
            "`{field}` has different types in {names}, which breaks generated clients: rename it"
        );
        merged = shapes.remove(0);
        if uses.values().any(|it| it["type"].is_array()) {
            merged["type"] = json!([merged["type"], "null"]);
        }
    }
    let texts: BTreeSet<_> = uses.values().filter_map(|it| it["description"].as_str()).collect();
    let text = texts.first().copied().filter(|_| texts.len() == 1).unwrap_or_default();
    merged["description"] = format!("In {names}. {text}").trim_end().into();
    merged
}

/// Returns the type of a schema without constraints and `null`.
fn shape(schema: &Value, schemas: &Schemas) -> Value {
    if ref_name(schema).is_some_and(|name| schemas[name]["type"] == "string") {
        return json!({"type": "string"});
    }
    let mut kept = json!({});
    for (key, value) in schema.as_object().into_iter().flatten() {
        kept[key] = match key.as_str() {
            "$ref" | "type" => value.get(0).unwrap_or(value).clone(),
            "items" | "additionalProperties" => shape(value, schemas),
            _ => continue,
        };
    }
    kept
}

fn fields(schema: &Value) -> Map<String, Value> {
    schema["properties"].as_object().cloned().unwrap_or_default()
}

fn ref_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("{LOCAL_REF_PREFIX}{name}")})
}
