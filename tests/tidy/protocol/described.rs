use std::collections::BTreeSet;

use serde_json::Value;

use crate::tree::read;

pub(super) const OPENAPI: &str = "docs/reference/openapi.yaml";
const ADMIN: &str = "docs/reference/admin.openapi.yaml";
pub(super) const ASYNCAPI: &str = "docs/reference/asyncapi.yaml";

const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

pub(super) struct Descriptions {
    openapi: Value,
    admin: Value,
    pub(super) asyncapi: Value,
}

/// The last part of a `$ref`.
pub(super) fn ref_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn load(file: &str) -> Value {
    let text = read(file).unwrap_or_else(|| panic!("{file} is missing"));
    serde_saphyr::from_str(&text).unwrap_or_else(|error| panic!("{file} is not YAML: {error}"))
}

impl Descriptions {
    pub(super) fn load() -> Self {
        Self { openapi: load(OPENAPI), admin: load(ADMIN), asyncapi: load(ASYNCAPI) }
    }

    /// The types of the frames of an operation.
    pub(super) fn messages(&self, operation: &str) -> BTreeSet<String> {
        let messages = self.asyncapi["operations"][operation]["messages"].as_array();
        messages
            .into_iter()
            .flatten()
            .filter_map(|message| Some(ref_name(message)?.to_owned()))
            .collect()
    }

    /// The paths of both OpenAPI documents, with their operations.
    pub(super) fn paths(&self) -> impl Iterator<Item = (&String, &Value)> {
        [&self.openapi, &self.admin].into_iter().filter_map(|it| it["paths"].as_object()).flatten()
    }

    /// `METHOD /path`, with parameters as `{}`.
    pub(super) fn routes(&self) -> BTreeSet<String> {
        let mut routes = BTreeSet::new();
        for (path, item) in self.paths() {
            let methods = METHODS.iter().filter(|method| item.get(**method).is_some());
            routes.extend(methods.map(|method| super::routes::route(method, path)));
        }
        routes
    }

    /// Every `$ref` of the documents, with its file.
    pub(super) fn references(&self) -> Vec<(&'static str, String)> {
        let mut references = Vec::new();
        for (file, document) in
            [(OPENAPI, &self.openapi), (ADMIN, &self.admin), (ASYNCAPI, &self.asyncapi)]
        {
            let mut pending = vec![document];
            while let Some(value) = pending.pop() {
                match value {
                    Value::Object(map) => {
                        references.extend(
                            map.get("$ref").and_then(Value::as_str).map(|to| (file, to.to_owned())),
                        );
                        pending.extend(map.values());
                    }
                    Value::Array(list) => pending.extend(list),
                    _ => {}
                }
            }
        }
        references
    }

    /// Resolves a reference in that file.
    pub(super) fn resolve(&self, file: &str, reference: &str) -> Option<&Value> {
        let (other, pointer) = reference.split_once('#')?;
        let document = match (other, file) {
            ("./openapi.yaml", ASYNCAPI) | ("", OPENAPI) => &self.openapi,
            ("", ADMIN) => &self.admin,
            ("", ASYNCAPI) => &self.asyncapi,
            _ => return None,
        };
        document.pointer(pointer)
    }
}
