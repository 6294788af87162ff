//! Tests of the API for an application's backend.

mod acting;
mod check;
mod credential;
mod drafts;
mod groups;
mod rights;
mod search;
mod subscriptions;
mod users_may;

use hearth_stories::app::{issuer, token};
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::user::User;

/// Returns a small version of a shipped world, with `settings` for the tenant `demo`. The tenant
/// `other` is in the same zone, and each of the two has a backend.
fn world(name: &str, settings: &str) -> String {
    let mut world: toml::Table = load_world(name).parse().unwrap();
    for (kind, key) in [("region", "cores"), ("zone", "shards")] {
        for section in world[kind].as_array_mut().unwrap() {
            section.as_table_mut().unwrap().insert(key.to_owned(), 1.into());
        }
    }
    let tenants = world["tenant"].as_array_mut().unwrap();
    let mut other = tenants[0].clone();
    other["name"] = "other".into();
    tenants.push(other);
    tenants[0].as_table_mut().unwrap().extend(settings.parse::<toml::Table>().unwrap());
    format!("{world}{}{}", issuer("demo"), issuer("other"))
}

fn start(name: &str, settings: &str) -> Mesh {
    Mesh::in_world(&world(name, settings))
}

fn app(mesh: &Mesh) -> User {
    app_of(mesh, "demo")
}

fn app_of(mesh: &Mesh, tenant: &str) -> User {
    User::with_token(mesh.edge(&mesh.regions()[0]), token(tenant, "app:"))
}

fn user(mesh: &Mesh, name: &str) -> User {
    User::with_token(mesh.edge(&mesh.regions()[0]), token("demo", name))
}
