//! Finds the frame types in the match arms of the client protocol's parsers.

use std::collections::BTreeMap;

use syn::visit::{self, Visit};

use crate::tree::read;

const EVENT: &str = "crates/protocol/wire/src/client/event.rs";
const MLS_EVENT: &str = "crates/protocol/wire/src/client/mls/events.rs";
const REQUEST: &str = "crates/protocol/wire/src/client/request.rs";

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
    let items: Vec<syn::Item> = file.items.into_iter().chain(parse(MLS_EVENT).items).collect();
    let payload = |constructor: &Option<String>| {
        let (name, variant) = constructor.as_ref()?.split_once("::")?;
        let events = items.iter().find_map(|item| match item {
            syn::Item::Enum(item) if item.ident == name => Some(item),
            _ => None,
        });
        let found = events?.variants.iter().find(|found| found.ident == variant)?;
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
            self.found.push((text.value(), constructor(&arm.body)));
        }
        visit::visit_arm(self, arm);
    }
}

/// Returns the path of the innermost call in `Outer::A(Inner::B(…))`.
fn constructor(expr: &syn::Expr) -> Option<String> {
    let syn::Expr::Call(call) = expr else { return None };
    let syn::Expr::Path(path) = &*call.func else { return None };
    let names: Vec<String> = path.path.segments.iter().map(|it| it.ident.to_string()).collect();
    call.args.first().and_then(constructor).or_else(|| Some(names.join("::")))
}
