//! The format of `scenarios/*.json` and of `mutants.json`.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::conformance_dir;
use crate::proxy::{Fault, NetworkState};

/// The conversation used by steps that do not specify one.
pub(crate) const MAIN: &str = "main";
/// The default region of the peer.
pub(crate) const PEER_REGION: &str = "us-east";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// A one-sentence description of the scenario.
    pub(crate) about: String,
    pub(crate) tenant: Option<String>,
    /// The peer's region, if it is not [`PEER_REGION`].
    pub(crate) peer_at: Option<String>,
    /// The groups that the user and the peer share, by name. Each value has additional fields for
    /// `POST /v1/groups`.
    #[serde(default = "one_group")]
    pub(crate) groups: BTreeMap<String, Value>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Step {
    /// Runs `hearth` with these arguments, such as `region kill eu-west`, once for all lanes.
    Mesh {
        hearth: String,
    },
    /// Like `expect`, for something that must happen before a lease in the mesh expires. A loaded
    /// machine may miss that deadline, in which case the scenario restarts.
    Premise {
        premise: (usize, Value),
    },
    Lane(LaneStep),
}

/// A step that runs in each lane. See [`crate::trace::fits`] for the pattern syntax.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum LaneStep {
    /// Starts the client with the edges of these regions. The client follows every group from the
    /// beginning.
    Connect {
        edges: Vec<String>,
        silence_ms: Option<u64>,
        /// Follows every group after this `seq` instead.
        #[serde(default)]
        after: u64,
    },
    /// The peer creates another group with this name, which the client does not follow.
    Create(String),
    /// Makes the client's token source return a new token with this lifetime.
    Token {
        ttl_s: u64,
    },
    /// The client queues messages. The step does not wait for their acks.
    Send(Messages),
    /// The peer posts messages over HTTP.
    Post(Messages),
    /// The peer sends an HTTP request. `{id}` is replaced with the main group, and `{user}` with
    /// the client's user.
    Request {
        method: String,
        path: String,
        body: Option<Value>,
        times: Option<usize>,
    },
    /// Sends any other command to the driver, for the main group, and waits until it completes.
    Call(Value),
    Line(NetworkState),
    Fault(Fault),
    /// Restarts the driver's process, or reloads its page, without closing the client.
    Reload,
    /// Connects to a region without cursors, from the last position that the client has reported.
    Continue(String),
    /// Waits until at least this many trace records match the pattern.
    Expect(usize, Value),
    /// Asserts that exactly this many trace records match the pattern.
    Count(usize, Value),
    /// Asserts that the client has emitted exactly these changes, in this order.
    Shown(Vec<Value>),
    /// Waits for all acks and for the last message, then runs the consistency checker.
    Check,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Messages {
    pub(crate) count: usize,
    pub(crate) group: Option<String>,
    /// Defaults to `m1`, `m2` and so on, numbered across the whole scenario.
    pub(crate) id: Option<String>,
    pub(crate) body: Option<String>,
    /// Number of times to repeat the body.
    pub(crate) repeat: Option<usize>,
    /// The error code with which the send must fail.
    pub(crate) fails: Option<String>,
}

impl Scenario {
    /// Loads the scenarios, sorted by name. If `HEARTH_SCENARIO` is set, keeps only those whose
    /// name contains it.
    pub(crate) fn selected() -> BTreeMap<String, Self> {
        let filter = std::env::var("HEARTH_SCENARIO").unwrap_or_default();
        let files = std::fs::read_dir(conformance_dir().join("scenarios")).unwrap();
        let mut all: BTreeMap<String, Self> = files
            .map(|file| file.unwrap().path())
            .map(|path| (path.file_stem().unwrap().to_string_lossy().into(), read(&path)))
            .collect();
        for mutant in Mutant::all() {
            assert!(all.contains_key(&mutant.caught_by), "no scenario for {}", mutant.name);
        }
        all.retain(|name, _| name.contains(&filter));
        assert!(!all.is_empty(), "no scenario has {filter} in its name");
        all
    }
}

/// The TypeScript SDK with one injected defect. The other fields in `mutants.json` are read by
/// `mutate.js`.
#[derive(Clone, Deserialize)]
pub(crate) struct Mutant {
    pub(crate) name: String,
    caught_by: String,
    /// Text that the failure must contain, so that a mutant that merely crashes does not count as
    /// caught.
    pub(crate) finding: String,
}

impl Mutant {
    pub(crate) fn caught_by(scenario: &str) -> Vec<Self> {
        Self::all().into_iter().filter(|mutant| mutant.caught_by == scenario).collect()
    }

    fn all() -> Vec<Self> {
        read(&conformance_dir().join("mutants.json"))
    }
}

fn one_group() -> BTreeMap<String, Value> {
    [(MAIN.to_owned(), json!({}))].into()
}

fn read<T: DeserializeOwned>(path: &Path) -> T {
    let text = std::fs::read_to_string(path).unwrap();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
