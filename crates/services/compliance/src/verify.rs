//! Offline verification of a saved erasure or page of the audit log, for `hearth admin verify`.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::audit::{AuditLog, INITIAL_HASH, next_hash};
use crate::signing::AttestationKeys;

/// The first problem that verification found.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct VerifyError(String);

#[derive(Deserialize)]
struct Attestation {
    region: String,
    jws: String,
}

/// Checks a response of `GET /v1/erasures/{id}` or `GET /v1/audit` against a response of
/// `GET /v1/attestation-keys`. Returns a sentence that states what was verified.
///
/// # Errors
/// Names the first attestation or entry that is changed, missing or out of order.
pub fn verify(document: &Value, keys: &Value) -> Result<String, VerifyError> {
    // This comes first, because the status of such an erasure has no keys either.
    let is_unfinished = document["state"] == "pending" || document["state"] == "hidden";
    if is_unfinished && document["attestations"][0].is_null() {
        return Err(VerifyError("the erasure is not purged yet, so it has no attestations".into()));
    }
    let keys = AttestationKeys::deserialize(keys)
        .map_err(|error| VerifyError(format!("invalid key set: {error}")))?;
    let verified = if document.get("entries").is_some() {
        audit_page(document, &keys)
    } else if document.get("erasure_id").is_some() {
        erasure(document, &keys)
    } else {
        Err("expected a response of GET /v1/erasures/{id} or GET /v1/audit".into())
    };
    verified.map_err(VerifyError)
}

fn audit_page(document: &Value, keys: &AttestationKeys) -> Result<String, String> {
    let page = AuditLog::deserialize(document).map_err(|error| format!("invalid page: {error}"))?;
    let (head, key) = keys.verify(&page.head).map_err(|why| format!("invalid head: {why}"))?;
    let last = head["n"].as_u64().ok_or("invalid head: it does not describe an audit log")?;
    let after = head["after"].as_u64().unwrap_or(0);
    let mut hash = head["after_hash"].as_str().unwrap_or(INITIAL_HASH);
    let mut entries = page.entries.iter();
    for n in after + 1..=last {
        let entry = entries.next().filter(|entry| entry.n == n);
        let entry = entry.ok_or_else(|| format!("entry {n} is missing or out of order"))?;
        if entry.hash != next_hash(hash, &entry.line) {
            return Err(format!("entry {n} was changed: its hash does not match"));
        }
        hash = &entry.hash;
    }
    if let Some(extra) = entries.next() {
        return Err(format!("entry {} is not covered by the signed head", extra.n));
    }
    if head["hash"] != hash {
        return Err(format!("entry {last} or an earlier one was changed: the head does not match"));
    }
    let (count, tenant, region) = (page.entries.len(), &head["tenant"], &key.region);
    Ok(format!("{count} audit entries of tenant {tenant}, up to {last}, are signed by {region}"))
}

fn erasure(document: &Value, keys: &AttestationKeys) -> Result<String, String> {
    let attestations = Vec::<Attestation>::deserialize(&document["attestations"])
        .map_err(|error| format!("invalid attestations: {error}"))?;
    let (mut attested, mut required, mut purged_ms) = (Vec::new(), BTreeSet::new(), None);
    let mut backups_until_ms = 0;
    let (mut kept, mut not_checked) = (BTreeSet::new(), BTreeSet::new());
    let names = |list: &Value| Vec::<String>::deserialize(list).unwrap_or_default();
    for Attestation { region, jws } in attestations {
        let invalid = |why: &str| format!("the attestation of {region} is invalid: {why}");
        let (claims, key) = keys.verify(&jws).map_err(invalid)?;
        if key.region != region || claims["region"] != region {
            return Err(invalid("another region signed it"));
        }
        for field in ["erasure_id", "subject", "conversation_id"] {
            if claims[field] != document[field] {
                return Err(invalid(&format!("it was signed for another {field}")));
            }
        }
        // Only the erasure of a whole tenant names it.
        if document.get("tenant").is_some_and(|tenant| *tenant != claims["tenant"]) {
            return Err(invalid("it was signed for another tenant"));
        }
        required.extend(names(&claims["regions"]));
        kept.extend(names(&claims["kept"]));
        not_checked.extend(names(&claims["not_checked"]));
        purged_ms = purged_ms.max(claims["purged_ms"].as_u64());
        backups_until_ms = backups_until_ms.max(claims["backups_until_ms"].as_i64().unwrap_or(0));
        attested.push(region);
    }
    if attested.is_empty() {
        required.extend(keys.keys.iter().map(|key| key.region.clone()));
    }
    if let Some(region) = required.iter().find(|region| !attested.contains(region)) {
        return Err(format!("the attestation of {region} is missing"));
    }
    if purged_ms.is_none() || document["purged_ms"].as_u64() != purged_ms {
        return Err("purged_ms does not match the latest attestation".into());
    }
    let (id, regions) = (&document["erasure_id"], attested.join(", "));
    let backups_until = jiff::Timestamp::from_millisecond(backups_until_ms)
        .map_err(|error| format!("invalid backups_until_ms: {error}"))?;
    let mut report = format!(
        "erasure {id} is attested by {regions}\n\
         backups may contain the data until {backups_until:.0}\n\
         not signed: state, requested_ms, effective_ms, hidden_ms, counts"
    );
    // Release 0.2.0 signed neither list.
    if kept.is_empty() {
        return Ok(report + ", kept");
    }
    // A hold or a report may have ended since, and confidential holds are not signed.
    let listed = names(&document["kept"]);
    let is_signed = |name: &String| kept.contains(name) || name == "legal_hold";
    if !listed.iter().all(is_signed) || !listed.iter().any(|name| name == "audit") {
        return Err("kept does not match the attestations".into());
    }
    for (label, list) in [("kept at the purge", kept), ("not checked", not_checked)] {
        report = format!("{report}\n{label}: {}", Vec::from_iter(list).join(", "));
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::signing::SigningKey;

    fn key(region: &str) -> SigningKey {
        SigningKey::new(&[region.as_bytes()[0]; 32], region.into())
    }

    /// Verifies a document after changing one of its lists.
    fn outcome(document: &Value, list: &str, change: impl FnOnce(&mut Vec<Value>)) -> String {
        let mut document = document.clone();
        change(document[list].as_array_mut().unwrap());
        let keys = json!({"keys": [key("east").public, key("west").public]});
        verify(&document, &keys).unwrap_or_else(|error| format!("error: {error}"))
    }

    #[test]
    fn the_first_changed_missing_or_misplaced_audit_entry_is_named() {
        let mut hash = "earlier".to_owned();
        let entries = [5, 6, 7].map(|n| {
            hash = next_hash(&hash, "line");
            json!({"n": n, "line": "line", "hash": hash})
        });
        let claims = json!({"n": 7, "hash": hash, "after": 4, "after_hash": "earlier"});
        let page = json!({"entries": entries, "head": key("east").sign(&claims)});
        let check = |change: fn(&mut Vec<Value>)| outcome(&page, "entries", change);
        assert!(check(|_| ()).starts_with("3 audit entries"));
        assert!(check(|all| all[0]["line"] = "x".into()).starts_with("error: entry 5 was changed"));
        assert!(check(|all| drop(all.remove(0))).starts_with("error: entry 5 is missing"));
        assert!(check(|all| all.swap(1, 2)).starts_with("error: entry 6 is missing or out of"));
        assert!(check(|all| all.truncate(2)).starts_with("error: entry 7 is missing"));
        assert!(check(|all| all.push(all[0].clone())).contains("not covered"));
        let rehashed = check(|all| {
            let hash = next_hash(all[1]["hash"].as_str().unwrap(), "x");
            all[2] = json!({"n": 7, "line": "x", "hash": hash});
        });
        assert!(rehashed.starts_with("error: entry 7 or an earlier one"));
    }

    #[test]
    fn an_erasure_needs_a_matching_attestation_from_every_region() {
        let attest = |signer: &str, region: &str, subject: &str| {
            let backups_until_ms = if region == "east" { 86_400_000 } else { 0 };
            let claims = json!({"erasure_id": "e", "subject": subject, "region": region,
                "regions": ["east", "west"], "purged_ms": 9, "backups_until_ms": backups_until_ms,
                "kept": ["audit", "legal_hold"]});
            json!({"region": region, "jws": key(signer).sign(&claims)})
        };
        let both = [attest("east", "east", "s"), attest("west", "west", "s")];
        let erasure = json!({"erasure_id": "e", "subject": "s", "purged_ms": 9, "attestations": both,
            "kept": ["audit"]});
        let with_kept = |kept: &[&str]| {
            outcome(&erasure, "kept", |all| *all = kept.iter().map(|it| json!(it)).collect())
        };
        assert!(with_kept(&["audit"]).contains("kept at the purge: audit, legal_hold"));
        assert!(
            with_kept(&[]).starts_with("error") && with_kept(&["audit", "x"]).starts_with("error")
        );
        let with = |second: Value| outcome(&erasure, "attestations", |all| all[1] = second);
        assert!(with(both[1].clone()).contains("attested by east, west"));
        assert!(with(both[1].clone()).contains("until 1970-01-02T00:00:00Z"));
        assert!(with(both[0].clone()).ends_with("of west is missing"));
        assert!(with(attest("east", "west", "s")).ends_with("another region signed it"));
        assert!(with(attest("north", "west", "s")).ends_with("not in the key set"));
        assert!(with(attest("west", "west", "other")).ends_with("another subject"));
        let parts = |n: usize| both[n]["jws"].as_str().unwrap().rsplit_once('.').unwrap();
        let forged = json!({"region": "west", "jws": format!("{}.{}", parts(1).0, parts(0).1)});
        assert!(with(forged).ends_with("signature does not match"));
        assert!(outcome(&erasure, "attestations", Vec::clear).ends_with("of east is missing"));
    }
}
