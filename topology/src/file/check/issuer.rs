//! The rules for identity providers: `[[issuer]]`, and its short form inside `[[tenant]]`.

use config::errors::{At, Found};

use super::super::read;
use super::unknown_name;
use crate::world::{ClaimValues, IdentityProvider, Jwks, PublicClient, Tenant};

/// Issuers reserved for the keys of the mesh itself.
const RESERVED: [&str; 2] = ["hearth-dev", "hearth-mesh"];

/// The short form: tokens have the audience `hearth`, and name their tenant in the claim `tenant`.
pub(super) fn of_tenant(
    tenant: &str,
    issuer: Option<At<String>>,
    given_keys: read::Keys,
    client: read::PublicClient,
    found: &mut Found,
) -> Option<IdentityProvider> {
    let client = public_client(client, tenant, issuer.is_some(), found);
    match (issuer, keys(given_keys, found)) {
        (Some(issuer), Some(keys)) => {
            check_not_reserved(&issuer, found);
            return Some(IdentityProvider {
                issuer: issuer.value,
                jwks: Some(keys.value),
                recipient: claim("aud", "hearth"),
                require: claim("tenant", tenant),
                user_claim: "sub".to_owned(),
                user_prefix: String::new(),
                client,
            });
        }
        (Some(issuer), None) => {
            let cure =
                "add jwks_file = \"...\" or jwks = '...'; an [[issuer]] finds its keys itself";
            found.add(issuer.line, "an issuer without keys", cure);
        }
        (None, Some(keys)) => {
            let cure = "add issuer = \"...\", the `iss` of the tokens they sign";
            found.add(keys.line, "keys without an issuer", cure);
        }
        (None, None) => {}
    }
    None
}

/// Gives an `[[issuer]]` to its tenant.
pub(super) fn add(raw: read::Issuer, tenants: &mut [Tenant], found: &mut Found) {
    let (Some(url), Some(tenant)) = (&raw.url, &raw.tenant) else { return };
    check_not_reserved(url, found);
    let recipient = recipient(&raw, url.line, found);
    let provider = IdentityProvider {
        issuer: url.value.clone(),
        jwks: keys(raw.keys, found).map(|keys| keys.value),
        recipient,
        require: raw.require.unwrap_or_default(),
        user_claim: raw.user_claim.map_or_else(|| "sub".to_owned(), |claim| claim.value),
        user_prefix: raw.user_prefix.map(|prefix| prefix.value).unwrap_or_default(),
        client: public_client(raw.client, &raw.name.as_ref().unwrap_or(tenant).value, true, found),
    };
    for other in &*tenants {
        let mut same = other.providers.iter().filter(|it| it.issuer == provider.issuer);
        if same.any(|it| !are_disjoint(&it.require, &provider.require)) {
            let problem = format!("nothing tells these tokens from those of \"{}\"", other.id);
            let cure = "let both `require` one claim, with different values";
            found.add(url.line, problem, cure);
        }
    }
    let names: Vec<String> = tenants.iter().map(|tenant| tenant.id.to_string()).collect();
    match names.iter().position(|name| *name == tenant.value) {
        Some(at) => {
            check_prefix(&provider, &tenants[at], url.line, found);
            tenants[at].providers.push(provider);
        }
        None => unknown_name("tenant", tenant, names.iter(), found),
    }
}

/// Equal prefixes share their users on purpose. Different ones must keep them apart.
fn check_prefix(provider: &IdentityProvider, tenant: &Tenant, line: usize, found: &mut Found) {
    let own = &provider.user_prefix;
    let overlaps = |it: &&String| *it != own && (it.starts_with(own) || own.starts_with(*it));
    if let Some(other) = tenant.providers.iter().map(|it| &it.user_prefix).find(overlaps) {
        let problem = format!("the user prefixes {own:?} and {other:?} of one tenant overlap");
        found.add(line, problem, "give its issuers one prefix, or prefixes that start differently");
    }
}

fn claim(name: &str, value: &str) -> ClaimValues {
    [(name.to_owned(), vec![value.to_owned()])].into()
}

fn are_disjoint(a: &ClaimValues, b: &ClaimValues) -> bool {
    a.iter().any(|(claim, values)| {
        b.get(claim).is_some_and(|others| !others.iter().any(|other| values.contains(other)))
    })
}

fn check_not_reserved(issuer: &At<String>, found: &mut Found) {
    if issuer.value.is_empty() || RESERVED.contains(&issuer.value.as_str()) {
        let problem = format!("\"{}\" cannot be an issuer of a tenant", issuer.value);
        found.add(issuer.line, problem, "write the `iss` of its identity provider");
    }
}

/// Never empty: a token for any other service would pass.
fn recipient(raw: &read::Issuer, line: usize, found: &mut Found) -> ClaimValues {
    let client_claim = raw.client_claim.as_ref().map_or("client_id", |claim| &claim.value);
    let mut claims = ClaimValues::new();
    for (name, values) in [("aud", &raw.audience), (client_claim, &raw.clients)] {
        let Some(values) = values else { continue };
        if values.is_empty() {
            found.add(line, format!("no {name} is allowed"), "name one, or leave the list out");
        }
        claims.insert(name.to_owned(), values.iter().map(|it| it.value.clone()).collect());
    }
    if let (Some(claim), None) = (&raw.client_claim, &raw.clients) {
        found.add(claim.line, "client_claim without clients", "add clients = [\"...\"]");
    }
    if claims.is_empty() {
        claims = claim("aud", "hearth");
    }
    if let Some((client, audience)) = raw.client.client_id.as_ref().zip(claims.get("aud"))
        && audience.contains(&client.value)
    {
        let problem = "the page's client is an audience, so its ID tokens could pass";
        found.add(client.line, problem, "register the API and the page apart at the provider");
    }
    claims
}

fn keys(given: read::Keys, found: &mut Found) -> Option<At<Jwks>> {
    if let (Some(_), Some(jwks)) = (&given.jwks_file, &given.jwks) {
        let cure = "keep the one that holds the issuer's keys";
        found.add(jwks.line, "both jwks_file and jwks", cure);
    }
    let file =
        given.jwks_file.map(|At { value, line }| At { value: Jwks::File(value.into()), line });
    file.or(given.jwks.map(|At { value, line }| At { value: Jwks::Inline(value), line }))
}

fn public_client(
    given: read::PublicClient,
    name: &str,
    has_issuer: bool,
    found: &mut Found,
) -> Option<PublicClient> {
    let read::PublicClient { client_id, scopes, resource } = given;
    let line = client_id.as_ref().or(scopes.as_ref()).or(resource.as_ref())?.line;
    let Some(client_id) = client_id.filter(|_| has_issuer) else {
        found.add(line, "half of a sign-in", "a page needs both issuer and client_id");
        return None;
    };
    let scopes = scopes.as_ref().map_or("openid", |scopes| &scopes.value);
    Some(PublicClient {
        name: name.to_owned(),
        client_id: client_id.value,
        scopes: scopes.split_whitespace().map(str::to_owned).collect(),
        resource: resource.map(|resource| resource.value),
    })
}

#[cfg(test)]
mod tests {
    use crate::World;

    const PROVIDERS: &str = include_str!("../../../../deploy/providers.toml");

    #[test]
    fn the_examples_of_providers_are_a_world() {
        let world = World::parse(PROVIDERS).unwrap();
        let providers = |tenant: usize| &world.tenants[tenant].providers;
        assert_eq!([providers(0).len(), providers(1).len()], [3, 2]);
        assert!(providers(0).iter().all(|provider| provider.jwks.is_none()));
        assert_eq!(providers(0)[0].recipient, super::claim("aud", "hearth"));
        assert!(providers(1)[1].recipient.keys().eq(["client_id"]), "Cognito has no aud");
    }

    #[test]
    fn a_provider_that_would_admit_the_wrong_tokens_is_refused() {
        for (good, bad, problem) in [
            ("\"org_globex\"", "[\"x\", \"org_acme\"]", "nothing tells these tokens"),
            ("org_id = \"org_globex\"", "other = \"x\"", "nothing tells these tokens"),
            ("\"org_globex\"", "7", "\"require\" is not a table of texts"),
            ("client_id = \"hearth-web\"", "client_id = \"hearth\"", "its ID tokens could pass"),
            ("[\"https://chat.example.org\"]", "[]", "no aud is allowed"),
            ("\"entra:\"", "\"\"", "of one tenant overlap"),
            ("clients = ", "client_claim = 'azp' #", "client_claim without clients"),
            ("tenant = \"acme\"", "tenant = \"acne\"", "did you mean \"acme\""),
        ] {
            let error = World::parse(&PROVIDERS.replacen(good, bad, 1)).unwrap_err().to_string();
            assert!(error.contains(problem), "{bad}: {error}");
        }
    }
}
