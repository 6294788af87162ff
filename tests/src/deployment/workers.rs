//! Adds workers to a running deployment for one test, following `docs/guides/workers.md`.

use std::fs;

use super::{CORES, Deployment, Node, NodeRole};

/// Two workers. Dropping this kills them and removes them from the other nodes' configuration.
#[derive(Debug)]
pub struct Workers<'a> {
    pub nodes: [Node; 2],
    deployment: &'a Deployment,
}

impl Deployment {
    /// Starts two workers in `region`, with `services` as the content of their services file.
    #[must_use]
    pub fn workers(&self, region: usize, services: &str) -> Workers<'_> {
        fs::write(self.file("services.toml"), services).expect("the directory is writable");
        let nodes = [CORES + 2, CORES + 3].map(|n| {
            Node::new(&self.dir, &self.hosts, &self.servers.reaper, region, NodeRole::Worker, n)
        });
        self.announce(&nodes);
        for node in &nodes {
            self.enroll(node);
            node.start();
        }
        Workers { nodes, deployment: self }
    }

    fn announce(&self, workers: &[Node]) {
        let entries: String = self.nodes.iter().chain(workers).map(Node::entry).collect();
        fs::write(self.file("nodes.toml"), entries).expect("the directory is writable");
        self.nodes.iter().filter(|node| node.is_alive()).for_each(Node::reload);
    }
}

impl Drop for Workers<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().for_each(|node| eprintln!("{}:\n{}", node.name, node.log_tail()));
        }
        self.deployment.announce(&[]);
    }
}
