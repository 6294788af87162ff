//! Changes any part of a JSON document.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_e2ee::Error;
use serde_json::{Value, json};

use crate::encoding::{Field, base64};
use crate::machine::interrupted;
use crate::random::Random;
use crate::server::Response;

const NUMBERS: [u64; 7] = [0, 1, 1 << 32, 1 << 53, 1 << 63, u64::MAX - 1, u64::MAX];
const STRINGS: [&str; 9] =
    ["", "ann", "bob", "mal", "phone", "erased:", "ann\0phone", "../é", "AAAA"];
const TYPES: [&str; 8] = [
    "message.new",
    "message.edited",
    "message.deleted",
    "conversation.updated",
    "mls.commit",
    "mls.welcome",
    "mls.reset",
    "mls.lost",
];
const NUMBER_FIELDS: [&str; 5] = ["edited_ts_ms", "first_seq", "reply_to", "thread", "seq"];
const FLAGS: [&str; 3] = ["deleted", "recovered", "rewritten"];
const CODES: [&str; 8] = [
    "conflict",
    "forbidden",
    "not_found",
    "not_a_member",
    "rate_limited",
    "mls_lost",
    "mls_stale_epoch",
    "mls_client_mismatch",
];

/// Changes some of the responses, or replaces them with errors after the request has taken effect.
pub(super) fn of_responses(
    mut random: Random,
    count: Arc<AtomicUsize>,
) -> impl FnMut(&str, &mut Response) {
    move |_, response| {
        match (random.below(16), &mut *response) {
            (0, _) => *response = Err(Error::new(random.pick(&CODES), "forged")),
            (1, _) => *response = Err(interrupted()),
            (2..=6, Ok(body)) => mutate(&mut random, body),
            _ => return,
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn mutate(random: &mut Random, document: &mut Value) {
    let mut pointers = Vec::new();
    list_pointers(document, String::new(), &mut pointers);
    let pointer = random.pick(&pointers);
    let value = document.pointer_mut(&pointer).unwrap();
    let mut bytes = value.binary();
    match value {
        _ if random.one_in(10) => *value = Value::Null,
        Value::Null => *value = random.pick(&[json!(1), json!(u64::MAX), json!(-1), json!("AAAA")]),
        Value::Bool(flag) => *flag = !*flag,
        Value::Number(_) if random.one_in(2) => *value = json!(random.pick(&NUMBERS)),
        Value::Number(_) => {
            *value = json!(value.number().wrapping_add_signed(random.pick(&[-2, -1, 1, 2])))
        }
        Value::String(_) if pointer.ends_with("/type") => *value = json!(random.pick(&TYPES)),
        Value::String(_) if bytes.len() < 32 => *value = json!(random.pick(&STRINGS)),
        Value::String(_) => {
            let at = random.below(bytes.len());
            bytes[at] ^= 1 << random.below(8);
            *value = base64(if random.one_in(4) { &bytes[..at] } else { &bytes });
        }
        Value::Array(items) if items.is_empty() => items.push(json!(random.pick(&STRINGS))),
        Value::Array(items) => {
            let [one, other] = [(); 2].map(|()| random.below(items.len()));
            match random.below(3) {
                0 => items.swap(one, other),
                1 => items.insert(one, items[other].clone()),
                _ => drop(items.remove(one)),
            }
        }
        Value::Object(_) if random.one_in(2) => value[random.pick(&FLAGS)] = json!(true),
        Value::Object(_) => value[random.pick(&NUMBER_FIELDS)] = json!(random.pick(&NUMBERS)),
    }
}

fn list_pointers(value: &Value, pointer: String, all: &mut Vec<String>) {
    for (index, item) in value.list().iter().enumerate() {
        list_pointers(item, format!("{pointer}/{index}"), all);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        list_pointers(field, format!("{pointer}/{name}"), all);
    }
    all.push(pointer);
}
