//! Node configuration files: `nodes.toml`, and a section with one field of each kind that
//! `core.toml` and `edge.toml` use.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;

use server::node_process::origins;
use topology::{Addresses, World, addresses};

config::section! {
    /// A node.
    struct Node {
        /// Its name.
        node: String = required(r#""eu-west/core/1""#),
        /// Where it listens.
        bind: SocketAddr = default(r#""127.0.0.1:9400""#),
        /// A file.
        file: Option<PathBuf> = optional(r#""node.pem""#),
        /// Others.
        hosts: Vec<addresses::HostPort> = default("[]"),
        /// By name.
        names: BTreeMap<String, String> = default("{}"),
        /// A number.
        number: u32 = default("7"),
    }
}

config::section! {
    /// A file with every layout of a section.
    struct File {
        top: Node = inline(),
        more: Node = nested(),
        each: Vec<Node> = nested(),
        named: BTreeMap<String, Node> = nested(),
    }
}

static WORLD: LazyLock<World> = LazyLock::new(World::default_world);

const ORIGIN: &str = "https://Chat.example.org:8443";
const SEED: &str = "node = \"eu-west/core/1\"\nhosts = [\"[::1]:7400\", \"a:1\"]\nnames = { a = \"b\" }\n\
                    [more]\nnode = \"x\"\nfile = \"y\"\nnumber = 0x10\n[[each]]\nnode = \"z\"\n";

fuzz!([addresses::example(), SEED.to_owned(), ORIGIN.to_owned()], |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    let lines = 1..=text.split('\n').count();
    let read = config::parse(text, |root| root.read::<File>());
    if let Err(errors) = read {
        assert!(!errors.0.is_empty());
        assert!(errors.0.iter().all(|error| lines.contains(&error.line)), "{errors}");
    }
    if let Ok(origins::Origin::Exact(page)) = text.parse() {
        assert_eq!(page.parse(), Ok(origins::Origin::Exact(page)), "{text:?}");
    }
    if let Ok(addresses) = Addresses::parse(text, &WORLD) {
        assert!(addresses.iter().all(|(_, address)| {
            address.mesh.to_string().parse().as_ref() == Ok(&address.mesh)
        }));
    }
});
