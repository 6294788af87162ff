//! Prometheus and Alertmanager with the shipped configuration.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use hearth_stories::{HANG_TIMEOUT, eventually, http};
use serde_json::{Value, json};
use test_cluster::Reaper;

use super::receiver::{Receiver, describe};

/// The speedup at which a minute in the rules lasts a second.
pub(super) const FAST: u64 = 60;
/// Selects all alerts but that for slow deliveries. With the shortened windows, a shared machine
/// that stalls for seconds fires that one, so the tests print its figure instead.
const EXCEPT_LATENCY: &str = "alertname!='HearthDeliveryLatencyBudgetBurn'";

/// Alerts are identified by patterns. A pattern is a list of label values, such as
/// `HearthNodeDown eu-west`, and may include the receiver, `page` or `ticket`.
pub(super) struct Monitor {
    prometheus: String,
    receiver: Receiver,
    processes: Vec<Child>,
    dir: PathBuf,
    reaper: Reaper,
}

/// Returns an entry of a Prometheus targets file.
pub(super) fn target(admin: &str, labels: Value) -> Value {
    json!({"targets": [admin.trim_start_matches("http://")], "labels": labels})
}

impl Monitor {
    /// Starts both servers with all durations divided by `speedup`, and waits for the first
    /// scrapes. Reports a skipped test if the servers are not installed.
    pub(super) async fn start(targets: &[Value], speedup: u64) -> Option<Self> {
        let exists = |name: &&str| Command::new(name).arg("--version").output().is_ok();
        let alertmanager = ["alertmanager", "prometheus-alertmanager"].into_iter().find(exists);
        let Some(alertmanager) = alertmanager.filter(|_| exists(&"prometheus")) else {
            test_cluster::skip("tests that need Prometheus and Alertmanager");
            return None;
        };
        let (dir, reaper) = (tempfile::tempdir().unwrap().keep(), Reaper::start());
        reaper.add_dir(&dir);
        let read = |name: &str| {
            shorten(&fs::read_to_string(deploy_dir("prometheus").join(name)).unwrap(), speedup)
        };
        fs::create_dir(dir.join("targets")).unwrap();
        fs::write(dir.join("targets/hearth.yml"), json!(targets).to_string()).unwrap();
        fs::write(dir.join("rules.yml"), "").unwrap();
        let receiver = Receiver::start().await;
        let config = read("alertmanager.yml").replace("127.0.0.1:5001", &receiver.address);
        let mut this =
            Self { prometheus: String::new(), receiver, processes: Vec::new(), dir, reaper };
        let address = this
            .spawn(alertmanager, &config, &["--storage.path=alerts", "--cluster.listen-address="])
            .await;
        let config = read("prometheus.yml").replace("alertmanager:9093", &address);
        let args = [
            "--storage.tsdb.path=series",
            "--rules.alert.resend-delay=10s",
            "--web.enable-lifecycle",
        ];
        this.prometheus = format!("http://{}", this.spawn("prometheus", &config, &args).await);
        this.until(&format!("count(count_over_time(hearth_ready[1m]) > 1) == {}", targets.len()))
            .await;
        // Target discovery takes five seconds, for which the shortened rules would already alert.
        fs::write(this.dir.join("rules.yml"), read("rules.yml")).unwrap();
        let reload = http::request("POST", &this.prometheus, "/-/reload", None, "").await.unwrap();
        assert_eq!(reload.status, 200, "{}", reload.body);
        let is_evaluated = async || this.rules().await.iter().all(|it| it["health"] != "unknown");
        this.poll("the first evaluation", is_evaluated).await;
        Some(this)
    }

    /// Starts a server on a free port, and returns its address.
    async fn spawn(&mut self, program: &str, config: &str, args: &[&str]) -> String {
        let (file, log) = (format!("{program}.yml"), self.dir.join(format!("{program}.log")));
        fs::write(self.dir.join(&file), config).unwrap();
        let mut command = Command::new(program);
        command.args(["--web.listen-address=127.0.0.1:0", "--config.file", &file]).args(args);
        command.current_dir(&self.dir).stderr(File::create(&log).unwrap());
        self.processes.push(command.spawn().unwrap());
        let process = self.processes.last_mut().unwrap();
        self.reaper.add_process(process.id());
        eventually(program, || {
            let exited = process.try_wait().unwrap();
            let log = fs::read_to_string(&log).unwrap();
            assert!(exited.is_none(), "{program} exited:\n{log}");
            let mut words = log.split("Listening on").skip(1).flat_map(str::split_whitespace);
            std::future::ready(
                words.find_map(|word| word.strip_prefix("address=")).map(str::to_owned),
            )
        })
        .await
    }

    async fn get(&self, path: &str) -> Value {
        http::request("GET", &self.prometheus, path, None, "").await.unwrap().body
    }

    async fn rules(&self) -> Vec<Value> {
        let response = self.get("/api/v1/rules").await;
        let groups = response["data"]["groups"].as_array().unwrap();
        groups.iter().flat_map(|group| group["rules"].as_array().unwrap().clone()).collect()
    }

    /// Returns the series of an instant query. There are none while Prometheus is starting.
    async fn query(&self, expr: &str) -> Vec<Value> {
        let encoded: Vec<String> = expr.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let response = self.get(&format!("/api/v1/query?query={}", encoded.concat())).await;
        assert!(response["status"] != "error", "{expr}: {response}");
        response["data"]["result"].as_array().cloned().unwrap_or_default()
    }

    /// Polls until `is_done`. On timeout, panics with the active alerts and the outcomes of sends.
    async fn poll(&self, description: &str, is_done: impl AsyncFn() -> bool) {
        let started = Instant::now();
        while !is_done().await {
            assert!(
                started.elapsed() < 2 * HANG_TIMEOUT,
                "timed out waiting for {description}; active alerts: {:#?}; sends: {}",
                self.alerts("ALERTS").await,
                json!(self.query("sum by (region, outcome) (hearth_sends_total > 0)").await)
            );
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    async fn alerts(&self, expr: &str) -> Vec<String> {
        self.query(expr).await.iter().map(|series| describe(&series["metric"])).collect()
    }

    /// Waits until a query returns a series.
    pub(super) async fn until(&self, expr: &str) {
        self.poll(expr, async || !self.query(expr).await.is_empty()).await;
    }

    fn is_firing(&self, pattern: &str) -> bool {
        self.receiver.alerts().iter().any(|(alert, firing)| *firing && matches(alert, pattern))
    }

    /// Waits until the receiver has a firing alert for each pattern.
    pub(super) async fn until_firing(&self, patterns: &[&str]) {
        for pattern in patterns {
            self.poll(pattern, async || self.is_firing(pattern)).await;
        }
    }

    /// Waits until the receiver has been notified that these alerts have ended.
    pub(super) async fn until_resolved(&self, patterns: &[&str]) {
        for pattern in patterns {
            self.poll(&format!("the end of {pattern}"), async || !self.is_firing(pattern)).await;
        }
    }

    /// Asserts that all rules evaluate, and that no alert has fired except for these patterns.
    /// Like [`Monitor::assert_silent`], it only reports the latency.
    pub(super) async fn assert_only(&self, patterns: &[&str]) {
        for rule in self.rules().await {
            assert_eq!(rule["health"], "ok", "{rule}");
        }
        for worst in self.query("max(max_over_time(hearth:slow_deliveries:ratio_rate1h[1h]))").await
        {
            println!("highest share of slow deliveries: {}", worst["value"][1]);
        }
        let fired = format!("max_over_time(ALERTS{{alertstate='firing',{EXCEPT_LATENCY}}}[1h])");
        let mut fired = self.alerts(&fired).await;
        fired.retain(|alert| {
            let alert = format!("{alert} page ticket");
            !patterns.iter().any(|pattern| matches(&alert, pattern))
        });
        assert!(fired.is_empty(), "unexpected alerts: {fired:#?}");
    }

    /// Asserts that no alert has fired, and waits until none is pending, so that none would fire
    /// later. The 3-day burn rates may stay pending, because a test has too little history for them.
    pub(super) async fn assert_silent(&self) {
        let pending = format!("ALERTS{{window!='3d',{EXCEPT_LATENCY}}}");
        let firing = format!("ALERTS{{alertstate='firing',{EXCEPT_LATENCY}}}");
        self.until(&format!("absent({pending}) or {firing}")).await;
        self.assert_only(&[]).await;
    }

    /// Asserts that every query and variable of every dashboard returns a series, both for all
    /// regions and for one.
    pub(super) async fn assert_dashboards_have_data(&self) {
        let (queries, mut empty) = (dashboard_queries(), Vec::new());
        for (region, tenant) in [(".*", ".*"), ("eu-west", "demo")] {
            for query in &queries {
                let expr = query.replace("$region", region).replace("$tenant", tenant);
                let expr = expr.replace("$__rate_interval", "1m").replace("$__range", "1h");
                if self.query(&expr).await.is_empty() {
                    empty.push(expr);
                }
            }
        }
        assert!(empty.is_empty(), "dashboard queries without a series:\n{}", empty.join("\n"));
        println!("{} dashboard queries returned a series", queries.len());
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        for process in &mut self.processes {
            _ = process.kill();
            _ = process.wait();
            self.reaper.remove_process(process.id());
        }
    }
}

fn matches(alert: &str, pattern: &str) -> bool {
    pattern.split(' ').all(|wanted| alert.split(' ').any(|value| value == wanted))
}

fn deploy_dir(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name)
}

fn dashboard_queries() -> Vec<String> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let mut queries = Vec::new();
    for file in fs::read_dir(deploy_dir("grafana/dashboards")).unwrap() {
        let dashboard: Value =
            serde_json::from_slice(&fs::read(file.unwrap().path()).unwrap()).unwrap();
        let panels = items(&dashboard["panels"]);
        let targets: Vec<_> = panels.iter().flat_map(|panel| items(&panel["targets"])).collect();
        assert!(!targets.is_empty(), "{} has no queries", dashboard["title"]);
        queries.extend(targets.iter().map(|target| target["expr"].as_str().unwrap().to_owned()));
        queries.extend(items(&dashboard["templating"]["list"]).iter().filter_map(|variable| {
            let args = variable["query"].as_str()?.strip_prefix("label_values(")?;
            let (metric, label) = args.strip_suffix(')')?.split_once(", ")?;
            Some(format!("{metric}{{{label}!=''}}"))
        }));
    }
    queries
}

/// Divides every duration in a Prometheus or Alertmanager file by `speedup`: ranges, offsets,
/// settings, and thresholds of the form `N * 60` or `N * 3600`.
fn shorten(text: &str, speedup: u64) -> String {
    const DELIMITERS: [char; 5] = [' ', '\n', '[', ']', ')'];
    const UNITS: [(char, u64); 4] = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    // The lower bound becomes the scrape interval, which is also the scrape timeout.
    let min_ms = (60_000 / speedup).clamp(1_000, 3_000);
    let mut shortened = String::new();
    for piece in text.split_inclusive(DELIMITERS) {
        let (word, delimiter) = piece.split_at(piece.trim_end_matches(DELIMITERS).len());
        let seconds = UNITS.iter().find_map(|(unit, seconds)| {
            Some(word.strip_suffix(*unit)?.parse::<u64>().ok()? * seconds)
        });
        let word = match seconds {
            Some(seconds) => format!("{}ms", (seconds * 1_000 / speedup).max(min_ms)),
            None if shortened.ends_with("* ") && ["60", "3600"].contains(&word) => {
                format!("{word} / {speedup}")
            }
            None => word.to_owned(),
        };
        shortened.extend([&word, delimiter]);
    }
    shortened
}

#[test]
#[ignore = "ci: promtool"]
fn shortening_changes_durations_but_not_names_or_labels() {
    assert_eq!(
        shorten("f(rate5m[5m] offset 1h) > 2 * 60\nfor: 15s\n{window: 1h} 3 * 86400", FAST),
        "f(rate5m[5000ms] offset 60000ms) > 2 * 60 / 60\nfor: 1000ms\n{window: 1h} 3 * 86400"
    );
    assert_eq!(shorten("15s 5m", 20), "3000ms 15000ms");
}
