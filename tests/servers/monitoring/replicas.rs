//! Tests incomplete evidence with a mock address behind which the responses differ from request to request.

use super::{check, options};
use pitstop::backend::clock::{ago, now, rfc3339};
use pitstop::domain::{Kind, Request, RunChange, RunState, Verdict};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const QUERY: &str = "[[health_check]]\nname = 'q'\npromql = 'lag'\nat_most = 0\ntimeout = '4s'\n";
const BLOCK: &str = "block_on = ['severity=critical']\n";

fn success(data: Value) -> Value {
    json!({"status": "success", "data": data})
}

fn scalar(value: i64) -> Value {
    success(json!({"resultType": "scalar", "result": [0, value.to_string()]}))
}

fn minutes_ago(minutes: u64) -> String {
    rfc3339(ago(Duration::from_mins(minutes)))
}

fn rules(alerts: Value) -> Value {
    let rule = json!({"type": "alerting", "name": "A", "health": "ok", "lastEvaluation": minutes_ago(0), "alerts": alerts});
    success(json!({"groups": [{"interval": 5, "rules": [rule]}]}))
}

fn rule_alert(state: &str, minutes: u64) -> Value {
    json!({"labels": {"alertname": "A", "severity": "critical"}, "state": state, "activeAt": minutes_ago(minutes)})
}

fn received_alert(labels: &Value) -> Value {
    json!({"labels": labels, "startsAt": minutes_ago(1), "status": {}})
}

/// Serves a healthy Prometheus and Alertmanager, except where `respond` returns a body. It receives the last
/// segment of the path, and how often that was requested before.
async fn serve(respond: impl Fn(&str, usize) -> Option<Value> + Send + Sync + 'static) -> String {
    let state = Arc::new((respond, Mutex::new(BTreeMap::<String, usize>::new()), minutes_ago(600)));
    let app = axum::Router::new().fallback(move |uri: http::Uri| {
        let (respond, counts, started) = &*state;
        let is_time = uri.query().is_some_and(|query| query.contains("time"));
        let page = if is_time { "time" } else { uri.path().rsplit('/').next().expect("a path") };
        let count = *counts
            .lock()
            .expect("a lock")
            .entry(page.to_owned())
            .and_modify(|count| *count += 1)
            .or_default();

        std::future::ready(axum::Json(respond(page, count).unwrap_or_else(|| match page {
            "time" => scalar(now().0 / 1000),
            "query" => scalar(0),
            "rules" => rules(json!([])),
            "runtimeinfo" => success(json!({"startTime": started})),
            "config" => {
                success(json!({"yaml": "global:\n  external_labels:\n    cluster: eu\nrule_files: []\n"}))
            }
            "status" => json!({"uptime": started}),
            _ => json!([]),
        })))
    });

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(axum::serve(listener, app).into_future());
    format!("http://{address}")
}

fn configure(env: &mut TestEnv, checks: &str, servers: &[&str], url: &str, keys: &str) {
    let servers: String = servers.iter().map(|server| format!("{server} = '{url}'\n")).collect();
    let text = format!("{checks}[cluster.'*'.monitoring]\n{servers}{keys}");
    env.backends.settings.service.health = options(env.dir.path(), &text);
}

/// Returns the body of a replica that gets every seventh request for `wanted`, and never the first.
fn rarely(wanted: &'static str, body: Value) -> impl Fn(&str, usize) -> Option<Value> + Send + Sync {
    move |page, count| (page == wanted && count % 7 == 6).then(|| body.clone())
}

fn with(key: &str, value: Value, mut body: Value) -> Value {
    body[key] = value;
    body
}

#[tokio::test]
async fn the_worst_response_decides() {
    let restarted = success(json!({"startTime": minutes_ago(5)}));
    let pending = rules(json!([rule_alert("pending", 5)]));
    let is_pending_since_restart = move |page: &str, count: usize| match page {
        "rules" => Some(pending.clone()),
        _ => rarely("runtimeinfo", restarted.clone())(page, count),
    };

    let critical = received_alert(&json!({"alertname": "A", "severity": "critical"}));
    let query = (QUERY, "prometheus", "");
    let prometheus = ("", "prometheus", BLOCK);
    let alertmanager = ("", "alertmanager", BLOCK);

    let always =
        |wanted: &'static str, body: Value| move |page: &str, _| (page == wanted).then(|| body.clone());
    let firing = rules(json!([rule_alert("firing", 9)]));
    let cases = [
        ("healthy query", query, serve(|_, _| None).await, Verdict::Passed),
        ("healthy rules", prometheus, serve(|_, _| None).await, Verdict::Passed),
        ("healthy Alertmanager", alertmanager, serve(|_, _| None).await, Verdict::Passed),
        (
            "remark",
            query,
            serve(always("query", with("warnings", json!(["PromQL info: x"]), scalar(0)))).await,
            Verdict::Passed,
        ),
        (
            "warning",
            query,
            serve(always("query", with("warnings", json!(["store down"]), scalar(0)))).await,
            Verdict::Unknown,
        ),
        (
            "isPartial",
            query,
            serve(always("query", with("isPartial", json!(true), scalar(0)))).await,
            Verdict::Unknown,
        ),
        (
            "partial rules",
            prometheus,
            serve(always("rules", with("warnings", json!(["x"]), rules(json!([]))))).await,
            Verdict::Unknown,
        ),
        ("one value", query, serve(rarely("query", scalar(1))).await, Verdict::Failed),
        ("one firing", prometheus, serve(rarely("rules", firing.clone())).await, Verdict::Failed),
        ("one restarted", prometheus, serve(is_pending_since_restart).await, Verdict::Unknown),
        (
            "one has received it",
            alertmanager,
            serve(rarely("alerts", json!([critical]))).await,
            Verdict::Failed,
        ),
        (
            "one is new",
            alertmanager,
            serve(rarely("status", json!({"uptime": minutes_ago(0)}))).await,
            Verdict::Unknown,
        ),
        (
            "external label",
            ("", "prometheus", "block_on = ['cluster=eu']"),
            serve(always("rules", firing)).await,
            Verdict::Failed,
        ),
    ];

    let mut env = TestEnv::new("minimal");
    let mut wrong = Vec::new();
    for (name, (checks, server, keys), url, expected) in cases {
        configure(&mut env, checks, &[server], &url, keys);
        let gate = check(&env.backends).await.remove(0);
        wrong.extend(
            (gate.verdict != expected).then(|| format!("{name}: {:?}, {}", gate.verdict, gate.evidence)),
        );
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn another_clusters_silenced_alert_excuses_nothing() {
    let url = serve(|page, _| match page {
        "rules" => Some(rules(json!([rule_alert("firing", 0)]))),
        "silences" => {
            let matchers = json!([{"name": "cluster", "value": "us", "isRegex": false}]);
            Some(
                json!([{"id": "1", "matchers": matchers, "createdBy": "bob", "status": {"state": "active"}}]),
            )
        }
        "alerts" => {
            let mut alert =
                received_alert(&json!({"alertname": "A", "severity": "critical", "cluster": "us"}));
            alert["status"]["silencedBy"] = json!(["1"]);
            Some(json!([alert]))
        }
        _ => None,
    });

    let mut env = TestEnv::new("minimal");
    configure(&mut env, "", &["prometheus", "alertmanager"], &url.await, BLOCK);
    assert_eq!(check(&env.backends).await[0].verdict, Verdict::Failed);
}

#[tokio::test]
async fn each_of_10000_alerts_in_both_servers_counts_once() {
    let labels = |pod: usize| json!({"alertname": "A", "severity": "critical", "pod": pod.to_string()});
    let firing = rules((0..10_000).map(|pod| json!({"labels": labels(pod), "state": "firing"})).collect());
    let received: Value = (1..10_000).map(|pod| received_alert(&labels(pod))).collect();
    let url = serve(move |page, _| {
        [("rules", &firing), ("alerts", &received)]
            .iter()
            .find(|(name, _)| *name == page)
            .map(|(_, body)| (*body).clone())
    });
    let mut env = TestEnv::new("minimal");
    configure(&mut env, "", &["prometheus", "alertmanager"], &url.await, BLOCK);
    let gate = check(&env.backends).await.remove(0);
    assert!(gate.evidence.contains("and 9999 other instances"), "{gate:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_does_not_retry_until_a_lucky_reading() {
    // In the first case, there are enough good responses between two bad ones for one reading.
    for (period, expected) in [(40, RunState::Failed), (usize::MAX, RunState::Done)] {
        let url = serve(move |page, count| (page == "query" && count % period == 0).then(|| scalar(1))).await;
        let mut env = TestEnv::new("minimal");
        configure(&mut env, QUERY, &["prometheus"], &url, "");
        env.backends.settings.timing.poll = Duration::from_millis(100);
        env.backends.settings.service.health.checks[0].after_drain = false;

        let user = User::new(&env.backends);
        let mut prepared =
            user.prepare(&Request::new(Kind::Drain, vec!["worker-1".into()])).await.expect("a plan");
        prepared.plan.steps.retain(|step| step.kind == pitstop::domain::StepKind::Health);
        // The plan has lost its drain.
        env.excuse("success/not-serviced");

        let mut run = user.begin_prepared(&prepared).await.expect("a run").run;
        let state = loop {
            match run.events.recv().await.expect("an event").change {
                RunChange::State { state: state @ RunState::Failed, .. }
                | RunChange::Finished { state, .. } => break state,
                _ => {}
            }
        };
        assert_eq!(state, expected);
    }
}
