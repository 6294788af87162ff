//! The format of `scenarios/*.json` and of `mutants.json`.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::folder;
use crate::proxy::{Fault, Line};

/// The conversation of steps that name none.
pub(crate) const MAIN: &str = "main";
/// The region where the peer lives.
pub(crate) const PEER_REGION: &str = "us-east";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// What it shows, in a sentence.
    pub(crate) about: String,
    pub(crate) tenant: Option<String>,
    /// Where the peer lives instead of [`PEER_REGION`].
    pub(crate) peer_at: Option<String>,
    /// Groups of the user and the peer by name, each with more fields for `POST /v1/groups`.
    #[serde(default = "one_group")]
    pub(crate) groups: BTreeMap<String, Value>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Step {
    /// Arguments of `hearth`, such as `region kill eu-west`. It runs once for all lanes.
    Mesh {
        hearth: String,
    },
    /// As `expect`, for what must happen within a lease of the mesh. A loaded machine may miss
    /// that; then the scenario starts over.
    Premise {
        premise: (usize, Value),
    },
    Lane(LaneStep),
}

/// Patterns are those of [`crate::trace::fits`].
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum LaneStep {
    /// Starts the client with the edges of these regions. It follows every group from its start.
    Connect {
        edges: Vec<String>,
        silence_ms: Option<u64>,
    },
    /// The client's token source gives this token from now on.
    Token {
        ttl_s: u64,
    },
    /// The client queues messages. The step does not wait for their acks.
    Send(Messages),
    /// The peer posts messages over HTTP.
    Post(Messages),
    /// The peer makes a request. `{id}` stands for the main group, `{user}` for the client's user.
    Request {
        method: String,
        path: String,
        body: Option<Value>,
        times: Option<usize>,
    },
    /// Any other command for the driver, about the main group.
    Call(Value),
    Line(Line),
    Fault(Fault),
    /// Ends the driver's process, or reloads its page, without a word to the client.
    Reload,
    /// Waits until so many records of the trace fit.
    Expect(usize, Value),
    /// Exactly so many records fit.
    Count(usize, Value),
    /// The client has shown exactly these changes, in this order.
    Shown(Vec<Value>),
    /// Waits for all acks and for the last message, and asks the checker.
    Check,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Messages {
    pub(crate) count: usize,
    pub(crate) group: Option<String>,
    /// By default `m1`, `m2` and so on, counted over the whole scenario.
    pub(crate) id: Option<String>,
    pub(crate) body: Option<String>,
    /// The body is repeated so often.
    pub(crate) repeat: Option<usize>,
    /// The code with which the send must fail.
    pub(crate) fails: Option<String>,
}

impl Scenario {
    /// In the order of their names. `HEARTH_SCENARIO` keeps those whose name contains it.
    pub(crate) fn chosen() -> BTreeMap<String, Self> {
        let wanted = std::env::var("HEARTH_SCENARIO").unwrap_or_default();
        let files = std::fs::read_dir(folder().join("scenarios")).unwrap();
        let mut all: BTreeMap<String, Self> = files
            .map(|file| file.unwrap().path())
            .map(|path| (path.file_stem().unwrap().to_string_lossy().into(), read(&path)))
            .collect();
        for mutant in Mutant::all() {
            assert!(all.contains_key(&mutant.caught_by), "no scenario for {}", mutant.name);
        }
        all.retain(|name, _| name.contains(&wanted));
        assert!(!all.is_empty(), "no scenario has {wanted} in its name");
        all
    }
}

/// The TypeScript SDK with one defect. `mutate.js` reads the other fields.
#[derive(Clone, Deserialize)]
pub(crate) struct Mutant {
    pub(crate) name: String,
    caught_by: String,
    /// Words of the verdict, so that a mutant which merely crashes does not count as caught.
    pub(crate) finding: String,
}

impl Mutant {
    pub(crate) fn caught_by(scenario: &str) -> Vec<Self> {
        Self::all().into_iter().filter(|mutant| mutant.caught_by == scenario).collect()
    }

    fn all() -> Vec<Self> {
        read(&folder().join("mutants.json"))
    }
}

fn one_group() -> BTreeMap<String, Value> {
    [(MAIN.to_owned(), json!({}))].into()
}

fn read<T: DeserializeOwned>(path: &Path) -> T {
    let text = std::fs::read_to_string(path).unwrap();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
