//! Adapts the output of `schemars` to the conventions of the API documents.

use schemars::Schema;
use schemars::transform::{RecursiveTransform, Transform};
use serde_json::{Map, Value, json};

use crate::documents::{LOCAL_REF_PREFIX, Schemas};

/// Normalizes the definitions of one generator.
pub(crate) fn normalize(definitions: Map<String, Value>, is_request: bool) -> Schemas {
    let mut schemas = Schemas::new();
    for (name, schema) in definitions {
        let mut schema = Schema::try_from(schema).expect("a definition is a schema");
        RecursiveTransform(|schema: &mut Schema| {
            if schema.as_bool() == Some(false) {
                return;
            }
            let schema = schema.ensure_object();
            schema.remove("default");
            merge_variants(schema);
            unwrap_description(schema);
            replace_format(schema, is_request);
            remove_nulls(schema);
        })
        .transform(&mut schema);
        let mut schema = schema.to_value();
        // A variant with a title becomes a schema of that name, so that SDKs get a type for it.
        for variant in schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(Value::String(title)) =
                variant.as_object_mut().and_then(|it| it.remove("title"))
            {
                let reference = json!({"$ref": format!("{LOCAL_REF_PREFIX}{title}")});
                schemas.insert(title, std::mem::replace(variant, reference));
            }
        }
        schemas.insert(name, schema);
    }
    schemas
}

/// Replaces a `oneOf` of documented string constants with an `enum`, and lists their descriptions.
fn merge_variants(schema: &mut Map<String, Value>) {
    let variants = schema.get("oneOf").and_then(Value::as_array);
    let Some(variants) = variants.filter(|all| all.iter().all(|it| it["type"] == "string")) else {
        return;
    };
    let mut names = Vec::new();
    let mut list = Vec::new();
    for variant in variants {
        let name = variant["const"].as_str().expect("all variants of the enum are documented");
        let text = variant["description"].as_str().unwrap_or_default();
        list.push(format!("- `{name}`: {}", text.split("\n\n").next().unwrap_or_default()));
        names.push(name.to_owned());
    }
    let intro = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let description = format!("{intro}\n\n{}", list.join("\n"));
    schema.remove("oneOf");
    schema.insert("type".into(), "string".into());
    schema.insert("enum".into(), names.into());
    schema.insert("description".into(), description.trim_start().into());
}

/// Joins the wrapped lines of a doc comment, keeping paragraphs and list items.
fn unwrap_description(schema: &mut Map<String, Value>) {
    if let Some(Value::String(text)) = schema.get_mut("description") {
        let unwrap = |paragraph: &str| {
            paragraph
                .split("\n- ")
                .map(|item| item.replace('\n', " "))
                .collect::<Vec<_>>()
                .join("\n- ")
        };
        *text = text.split("\n\n").map(unwrap).collect::<Vec<_>>().join("\n\n");
    }
}

/// Removes the nonstandard formats of Rust's number types. Requests get the type's maximum instead.
fn replace_format(schema: &mut Map<String, Value>, is_request: bool) {
    let maximum = match schema.remove("format").as_ref().and_then(Value::as_str) {
        Some("uint32") => u32::MAX.into(),
        // Generated clients use signed integers.
        Some("uint64") => i64::MAX,
        _ => return,
    };
    if is_request {
        schema.entry("maximum").or_insert(maximum.into());
    }
}

/// Removes `null` from optional fields, which the server omits instead of sending null. HTTP
/// request bodies, recognized by rejecting unknown fields, keep it: clients may send null there.
fn remove_nulls(schema: &mut Map<String, Value>) {
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        return;
    }
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (name, field) in properties.into_iter().flatten() {
        if required.iter().any(|it| it == name) {
            continue;
        }
        let Some(field) = field.as_object_mut() else { continue };
        // `schemars` always puts the null alternative second.
        if let Some(Value::Array(types)) = field.get("type") {
            field.insert("type".into(), types[0].clone());
        }
        if let Some(Value::Array(mut choices)) = field.remove("anyOf") {
            let choice = choices[0].as_object_mut().expect("a schema");
            choice.append(field);
            field.append(choice);
        }
    }
}
