//! Finds the frame types in the match arms of the client protocol's parsers.

use std::collections::BTreeMap;

use syn::visit::{self, Visit};

use crate::tree::read;

const EVENT: &str = "crates/wire/src/client/event.rs";
const REQUEST: &str = "crates/wire/src/client/request.rs";

fn parse(file: &str) -> syn::File {
    let text = read(file).unwrap_or_else(|| panic!("{file} is missing"));
    syn::parse_file(&text).unwrap_or_else(|error| panic!("{file} does not parse: {error}"))
}

/// The types of frames that `Request::parse` knows.
pub(super) fn requests() -> Vec<String> {
    let mut arms = Arms { found: Vec::new() };
    arms.visit_file(&parse(REQUEST));
    arms.found.into_iter().map(|(kind, _)| kind).collect()
}

/// The types of frames that `event::parse` knows, with the types of their payloads.
pub(super) fn events() -> BTreeMap<String, Option<String>> {
    let file = parse(EVENT);
    let mut arms = Arms { found: Vec::new() };
    arms.visit_file(&file);
    let events = file.items.iter().find_map(|item| match item {
        syn::Item::Enum(item) if item.ident == "Event" => Some(item),
        _ => None,
    });
    let payload = |variant: &Option<String>| {
        let variants = &events.expect("wire::client has its events").variants;
        let found = variants.iter().find(|found| Some(found.ident.to_string()) == *variant)?;
        let syn::Type::Path(payload) = &found.fields.iter().next()?.ty else { return None };
        Some(payload.path.get_ident()?.to_string())
    };
    arms.found.into_iter().map(|(kind, variant)| (kind, payload(&variant))).collect()
}

/// Collects the arms `"text" => Enum::Variant(…)` outside tests.
struct Arms {
    found: Vec<(String, Option<String>)>,
}

impl<'ast> Visit<'ast> for Arms {
    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        if let syn::Pat::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) = &arm.pat {
            let variant = match &*arm.body {
                syn::Expr::Call(call) => match &*call.func {
                    syn::Expr::Path(path) => {
                        path.path.segments.last().map(|last| last.ident.to_string())
                    }
                    _ => None,
                },
                _ => None,
            };
            self.found.push((text.value(), variant));
        }
        visit::visit_arm(self, arm);
    }
}
