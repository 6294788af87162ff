use super::json;
use super::text::coord;
use crate::outcome::{
    ClassIncident, Counts, Entry, FaultSpan, Incident, Latency, LinkInfo, Outcome, RegionClients,
    RegionInfo, Second, Violation,
};

/// Text that tries to inject markup.
const HOSTILE: &str = "</title></script><script>alert(1)</script><img src=x onerror='a()'>\" onload=\"a() & \u{202e}\0";

/// Renders the report of a built-in scenario.
fn html(outcome: &Outcome) -> String {
    super::html(outcome, Some(outcome.scenario.as_str()))
}

fn region(name: &str, lat: f64, lon: f64) -> RegionInfo {
    RegionInfo { name: name.into(), lat, lon, zones: vec!["global".into()], cores: 3, edges: 2 }
}

fn link(a: &str, b: &str, delay_ms: f64) -> LinkInfo {
    LinkInfo { a: a.into(), b: b.into(), delay_ms }
}

fn entry(at_ms: u64, source: &str, text: &str) -> Entry {
    Entry { at_ms, who: source.into(), what: text.into() }
}

fn class(durability: &str, figures: [u64; 5]) -> ClassIncident {
    let [pause_ms, backlog, at_risk, rpo_ms, rto_ms] = figures;
    let durability = durability.into();
    ClassIncident {
        durability,
        pause_ms: Some(pause_ms),
        backlog,
        at_risk,
        rpo_ms,
        rto_ms: Some(rto_ms),
    }
}

fn incident() -> Incident {
    Incident {
        region: "eu-west".into(),
        kind: "lost".into(),
        from_ms: 10_007,
        to_ms: Some(25_018),
        detection_ms: Some(1_241),
        takeover_ms: Some(873),
        classes: vec![
            class("multi-region", [3_421, 18, 0, 0, 3_187]),
            class("region", [15_823, 46, 3, 212, 15_344]),
        ],
    }
}

fn second(at_s: u64) -> Second {
    let is_lost = (10..14).contains(&at_s);
    let (acked, p50_ms, max_ms) = if is_lost { (0, 0.0, 0.0) } else { (12, 61.0, 4_000.0) };
    Second { at_ms: at_s * 1_000, sent: 12, acked, p50_ms, max_ms, waiting: 5 }
}

fn region_loss() -> Outcome {
    let fault = |text: &str, regions: &[&str], is_link| FaultSpan {
        what: text.into(),
        regions: regions.iter().map(|name| (*name).into()).collect(),
        is_link,
        from_ms: 10_007,
        to_ms: 25_018,
    };
    let latency = |phase: &str, count| Latency {
        phase: phase.into(),
        count,
        p50_ms: 61.0,
        p99_ms: 182.0,
        max_ms: 190.5,
    };
    Outcome {
        scenario: "region-loss".into(),
        about: "A region dies under load.".into(),
        world: "three-regions".into(),
        seed: 42,
        hash: "9f3c21e07ab45d18".into(),
        virtual_ms: 48_213,
        cpu_ms: 907,
        held: true,
        regions: vec![
            region("eu-west", 53.35, -6.26),
            region("us-east", 39.04, -77.49),
            region("ap-south", 19.1, 72.9),
        ],
        links: vec![link("eu-west", "us-east", 34.0), link("us-east", "ap-south", 94.5)],
        faults: vec![
            fault("loss of region eu-west", &["eu-west"], false),
            fault("partition between us-east and ap-south", &["us-east", "ap-south"], true),
            fault("rolling restart of all nodes", &[], false),
        ],
        incidents: vec![incident()],
        clients: vec![RegionClients {
            region: "us-east".into(),
            latency: vec![latency("before", 118), latency("during", 0)],
            longest_pause_ms: 15_820,
            reconnects: 1,
        }],
        seconds: (0..40).map(second).collect(),
        counts: Counts { sent: 480, acked: 479, packets: 1_204_733, ..Counts::default() },
        timeline: (0..60).map(|i| entry(i * 500, "r1/core/1", &format!("step {i}."))).collect(),
        ..Outcome::default()
    }
}

fn broken() -> Outcome {
    let violation = |invariant: &str, at_ms| Violation {
        invariant: invariant.into(),
        at_ms,
        what: format!("{invariant} m-0193"),
    };
    Outcome {
        held: false,
        broken: vec![violation("lost", 20_250), violation("gap", 30_000)],
        ..region_loss()
    }
}

/// Returns an outcome with extreme numbers and very long names.
fn extreme() -> Outcome {
    let mut extreme = broken();
    let extreme_numbers =
        [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -1.0, f64::MAX, f64::MIN_POSITIVE];
    let name = |i: usize| format!("{}-{i}", "a-region-with-a-long-name".repeat(4));
    extreme.regions = (0..12)
        .map(|i| region(&name(i), extreme_numbers[i % 6], extreme_numbers[(i + 1) % 6]))
        .collect();
    extreme.links =
        (0..66).map(|i| link(&name(i % 12), &name(i % 11), extreme_numbers[i % 6])).collect();
    extreme.seconds = (0..4_000).map(second).collect();
    for (i, second) in extreme.seconds.iter_mut().enumerate() {
        (second.p50_ms, second.max_ms) = (extreme_numbers[i % 6], extreme_numbers[(i + 2) % 6]);
        second.waiting = if i == 7 { u64::MAX } else { second.waiting };
    }
    for fault in &mut extreme.faults {
        (fault.from_ms, fault.to_ms) = (u64::MAX, 0);
    }
    let never = Incident {
        detection_ms: None,
        takeover_ms: None,
        to_ms: None,
        classes: Vec::new(),
        ..incident()
    };
    extreme.incidents = vec![
        Incident { detection_ms: Some(u64::MAX), takeover_ms: Some(u64::MAX), ..incident() },
        never,
    ];
    extreme.clients[0].latency[0] = Latency {
        p50_ms: f64::NAN,
        p99_ms: f64::INFINITY,
        ..extreme.clients[0].latency[0].clone()
    };
    extreme.virtual_ms = u64::MAX;
    extreme.counts.packets = u64::MAX;
    extreme.timeline = (0..30_000).map(|i| entry(i, "ann", "sends")).collect();
    extreme
}

/// Returns an outcome in which every string is [`HOSTILE`].
fn hostile() -> Outcome {
    let mut outcome = broken();
    let texts = [&mut outcome.scenario, &mut outcome.about, &mut outcome.world, &mut outcome.hash];
    texts.into_iter().for_each(|text| *text = HOSTILE.into());
    for region in &mut outcome.regions {
        (region.name, region.zones) = (HOSTILE.into(), vec![HOSTILE.into()]);
    }
    outcome.links = vec![link(HOSTILE, HOSTILE, 1.0)];
    for fault in &mut outcome.faults {
        fault.what = HOSTILE.into();
        fault.regions.iter_mut().for_each(|name| *name = HOSTILE.into());
    }
    for incident in &mut outcome.incidents {
        (incident.region, incident.kind) = (HOSTILE.into(), HOSTILE.into());
        incident.classes.iter_mut().for_each(|class| class.durability = HOSTILE.into());
    }
    for clients in &mut outcome.clients {
        clients.region = HOSTILE.into();
        clients.latency.iter_mut().for_each(|latency| latency.phase = HOSTILE.into());
    }
    outcome
        .broken
        .iter_mut()
        .for_each(|broken| (broken.invariant, broken.what) = (HOSTILE.into(), HOSTILE.into()));
    outcome
        .timeline
        .iter_mut()
        .for_each(|entry| (entry.who, entry.what) = (HOSTILE.into(), HOSTILE.into()));
    outcome
}

fn samples() -> [(&'static str, Outcome); 5] {
    let empty = Outcome::default();
    [
        ("empty", empty),
        ("region-loss", region_loss()),
        ("broken", broken()),
        ("extreme", extreme()),
        ("hostile", hostile()),
    ]
}

/// Returns the page without its style sheet and script, which are trusted and may contain `<`.
fn markup(page: &str) -> String {
    let mut rest = page;
    let mut stripped = String::new();
    for element in ["style", "script"] {
        let (before, after) =
            rest.split_once(&format!("<{element}>")).expect("the page has this element");
        stripped.push_str(before);
        rest = after.split_once(&format!("</{element}>")).expect("the element is closed").1;
    }
    stripped + rest
}

/// Returns the first error in the nesting of tags or the quoting of attributes.
fn markup_error(page: &str) -> Option<String> {
    const VOID: [&str; 4] = ["!doctype", "meta", "br", "input"];
    let mut open: Vec<&str> = Vec::new();
    let mut rest = page;
    while let Some((text, after)) = rest.split_once('<') {
        if text.contains('>') {
            return Some(format!("stray > in {text}"));
        }
        let (tag, after) = after.split_once('>')?;
        rest = after;
        let name = tag.split([' ', '/', '\n']).find(|word| !word.is_empty()).unwrap_or_default();
        if tag.starts_with('/') {
            let last = open.pop();
            if last != Some(name) {
                return Some(format!("</{name}> closes {last:?}"));
            }
        } else if !tag.ends_with('/') && !VOID.contains(&name) {
            open.push(name);
        }
        if tag.matches('"').count() % 2 != 0 || tag.contains('<') {
            return Some(format!("unbalanced quote in <{tag}>"));
        }
    }
    open.pop().map(|name| format!("<{name}> is never closed"))
}

#[test]
fn every_page_is_well_formed() {
    for (name, outcome) in samples() {
        assert_eq!(markup_error(&markup(&html(&outcome))), None, "of {name}");
    }
}

#[test]
fn the_well_formedness_check_detects_errors() {
    assert_eq!(markup_error("<p>a<br>b <rect x=\"1\"/></p>"), None);
    for page in ["<p>", "</p>", "<p><b></p></b>", "<p class=\"a>b</p>", "<p>a > b</p>"] {
        assert!(markup_error(page).is_some(), "in {page}");
    }
}

#[test]
fn text_from_a_run_never_becomes_markup() {
    let page = markup(&html(&hostile()));
    for start in ["<script", "</script", "<img", "onerror='", "onload=\"", "\u{202e}", "\0"] {
        assert!(!page.contains(start), "{start:?} was not escaped");
    }
    assert!(page.contains("&lt;script&gt;alert(1)&lt;/script&gt;"), "the text is shown verbatim");
}

#[test]
fn an_empty_outcome_renders_a_complete_page() {
    let page = html(&Outcome::default());
    assert!(page.starts_with("<!doctype html>") && page.ends_with("</html>\n"));
    for expected in [
        "FAILED",
        "No violation was recorded.",
        "No region was lost",
        "none in this run",
        "The timeline is empty",
    ] {
        assert!(page.contains(expected), "{expected:?} is missing");
    }
}

#[test]
fn a_page_loads_no_external_resources() {
    for (name, outcome) in samples() {
        let page = html(&outcome);
        let page = page.replace(HOSTILE, "");
        for pattern in [
            "http://", "https://", "@import", "url(", "<link", "<img", "<iframe", "fetch(",
            "import(",
        ] {
            assert!(!page.contains(pattern), "{pattern} in {name}");
        }
        assert!(page.contains("default-src 'none'"), "no content security policy in {name}");
    }
}

#[test]
fn incident_times_are_shown_to_the_millisecond() {
    let page = html(&region_loss());
    let (_, after) =
        page.split_once("<table class=\"incidents\">").expect("the page has the table");
    let (table, _) = after.split_once("</table>").expect("the table is closed");
    let figures = [
        "10.007 s",
        "15.011 s",
        "1.241 s",
        "873 ms",
        "3.421 s",
        ">18<",
        "0 messages",
        "0 ms",
        "3.187 s",
    ];
    for figure in
        figures.into_iter().chain(["15.823 s", ">46<", "3 messages", "212 ms", "15.344 s"])
    {
        assert!(table.contains(figure), "{figure} is missing in {table}");
    }
}

#[test]
fn missing_recovery_times_are_shown_as_never() {
    let mut outcome = region_loss();
    let class = ClassIncident { pause_ms: None, rto_ms: None, ..class("multi-region", [0; 5]) };
    let never = Incident {
        to_ms: None,
        detection_ms: None,
        takeover_ms: None,
        classes: vec![class],
        ..incident()
    };
    outcome.incidents = vec![never];
    let page = html(&outcome);
    assert_eq!(page.matches("<strong class=\"never\">never</strong>").count(), 3);
    assert!(page.contains("did not return") && page.contains("<td class=\"num\">–</td>"));
}

#[test]
fn a_failed_run_shows_its_first_violation_and_the_preceding_events() {
    let page = html(&broken());
    assert!(page.contains("First violation: lost at 20.250 s; 1 later violation below."));
    assert!(page.contains("violation: lost</text>"), "the time axis marks the violation");
    let (_, after) = page.split_once("Events before").expect("the page has the section");
    let (before, _) = after.split_once("</table>").expect("the section has a table");
    assert!(
        before.contains("step 40.") && before.contains("step 26."),
        "the last fifteen events are shown"
    );
    assert!(
        !before.contains("step 41.") && !before.contains("step 25."),
        "no other events are shown"
    );
}

#[test]
fn the_page_shows_the_replay_command() {
    let mut outcome = region_loss();
    assert!(html(&outcome).contains("<code>hearth sim run region-loss --seed 42</code>"));
    assert!(
        super::html(&outcome, Some("drills/loss.toml"))
            .contains("<code>hearth sim run drills/loss.toml --seed 42</code>"),
        "a scenario file is replayed by its path, not by its name"
    );
    assert!(super::html(&outcome, None).contains("<code>hearth sim replay 42</code>"));
    outcome.scenario = "my run's".into();
    assert!(html(&outcome).contains(&format!(
        "<code>hearth sim run {} --seed 42</code>",
        r"&#39;my run&#39;\&#39;&#39;s&#39;"
    )));
}

#[test]
fn drawings_contain_only_finite_numbers() {
    assert_eq!([f64::NAN, f64::INFINITY, -0.01].map(coord), ["0", "0", "0"]);
    for (name, outcome) in samples() {
        let page = markup(&html(&outcome));
        for number in ["NaN", "inf\"", "inf ", "=\"-inf"] {
            assert!(!page.contains(number), "{number:?} in {name}");
        }
    }
}

#[test]
fn the_page_size_is_bounded_for_a_long_run() {
    let page = html(&extreme());
    assert!(page.len() < 2_000_000, "{} bytes", page.len());
    assert!(page.contains("The last 1\u{202f}000 of 30\u{202f}000 entries"));
}

#[test]
fn the_map_highlights_only_affected_regions_and_links() {
    let page = html(&region_loss());
    assert_eq!(
        page.matches("class=\"region is-hit\"").count(),
        1,
        "a cut link does not highlight its regions"
    );
    assert_eq!(page.matches("class=\"link is-hit\"").count(), 1);
    assert!(page.contains("data-spans=\"10007-25018\""), "the highlight has its time span");
}

#[test]
fn json_is_one_line_with_fields_in_declaration_order() {
    let mut outcome = region_loss();
    outcome.seconds[0].p50_ms = f64::NAN;
    let line = json(&outcome);
    assert!(!line.contains('\n') && line.starts_with("{\"scenario\":\"region-loss\",\"about\":"));
    let value: serde_json::Value = serde_json::from_str(&line).expect("the line is valid JSON");
    assert_eq!(value["incidents"][0]["classes"][1]["rto_ms"], 15_344);
    assert!(value["seconds"][0]["p50_ms"].is_null(), "NaN is serialized as null");
}
