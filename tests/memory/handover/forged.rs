//! An in-cluster copy whose history, plan or name no run could have written is refused.

use super::spec::{SMALL, interrupted, request, roll};
use super::tampering::{Edit, add_event, last, read_copy, review_of, step, write_copy};
use super::{bobs_backends, list_runs};
use pitstop::domain::{FailureKind, Kind, Request, RollAction, StepKind};
use pitstop::engine::plan::restore::review;
use pitstop::sim::store::resources::CONFIG_MAPS;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};

async fn assert_refused(scenario: &str, request: &Request, at: StepKind, cases: &[(Edit, &str)]) {
    let env = TestEnv::new(scenario);
    let honest = read_copy(&env, &interrupted(&env, request, at).await);
    let colleague = bobs_backends(&env);
    review_of(&colleague, &honest).expect("an honest copy");
    let misses = cases.iter().filter_map(|(edit, reason)| {
        let mut lines = honest.clone();
        edit(&mut lines);
        let refusal = review_of(&colleague, &lines).err().map(|failure| failure.to_line());
        (!refusal.as_ref().is_some_and(|refusal| refusal.contains(reason))).then_some((reason, refusal))
    });
    assert_eq!(misses.collect::<Vec<_>>(), []);
}

#[tokio::test(start_paused = true)]
async fn forged_reboot_is_refused() {
    let cases: [(Edit, &str); 4] = [
        (
            |lines| {
                let started = last(lines, "step_started").clone();
                lines.insert(1, started);
            },
            "does not start with a plan",
        ),
        (
            |lines| {
                let order = json!({"settle": {"secs": 10_000_000_000_u64, "nanos": 0}});
                add_event(lines, json!({"event": "decided", "step": 0, "order": order, "by": "eve"}));
            },
            "a duration is out of range",
        ),
        (
            |lines| {
                lines[0]["spec"]["request"]["kind"] = json!("resolve");
                last(lines, "planned")["event"]["plan"]["kind"] = json!("resolve");
                let text =
                    Value::from(lines.clone()).to_string().replace("\"reboot-worker", "\"resolve-worker");
                *lines = serde_json::from_str(&text).expect("JSON");
                lines[0]["kind"] = json!("resolve");
            },
            "are not those of a resolve run",
        ),
        (
            |lines| {
                lines[0]["spec"]["health"] = json!({"monitoring": {"silence_rules": vec!["team=db"; 101]}});
            },
            "more than 100",
        ),
    ];
    assert_refused(SMALL, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain, &cases).await;
}

#[tokio::test(start_paused = true)]
async fn forged_roll_is_refused() {
    let cases: [(Edit, &str); 1] = [(
        |lines| {
            let turn = last(lines, "turn_began")["event"]["step"].clone();
            let event = json!({"line": "event", "event": {"event": "queued", "queue": [turn, turn], "op": 1, "at": 1, "run": lines[0]["run"]}});
            lines.insert(2, event);
        },
        "queued twice",
    )];
    assert_refused(SMALL, &roll(RollAction::Reboot, &["worker-1", "worker-2"]), StepKind::Drain, &cases)
        .await;
}

#[tokio::test(start_paused = true)]
async fn defragmentation_without_a_backup_is_refused() {
    let omit: Edit = |lines| step(lines, "backup")["not_applicable"] = json!("no");
    assert_refused(
        "[etcd]\nsize_kib = 768\nused_kib = 64\n",
        &request(Kind::Defrag, &[]),
        StepKind::Defragment,
        &[(omit, "without a backup")],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn copy_cannot_change_the_nodes_of_a_local_run() {
    let env = TestEnv::new("size = { control_planes = 1, workers = 3 }\n");
    let id = interrupted(&env, &roll(RollAction::Reboot, &["worker-1", "worker-2"]), StepKind::Taint).await;
    let text = Value::from(read_copy(&env, &id)).to_string().replace("worker-2", "worker-3");
    write_copy(&env, &id, &serde_json::from_str::<Vec<Value>>(&text).expect("JSON"));
    let copy = list_runs(&env.backends).await.expect("copies").remove(0).expect("a copy");
    let refusal = review(&env.backends, &copy, false).expect_err("a refusal");
    assert!(refusal.message.contains("its nodes differ"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn entry_without_a_known_format_is_no_run() {
    let env = TestEnv::new("minimal");
    let id = interrupted(&env, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
    let rename = |map: &mut Value| {
        map["binaryData"] = json!({format!("{id}.v0.gz"): map["binaryData"][format!("{id}.v1.gz")]});
    };
    env.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop", rename).expect("the copies");
    let entry = list_runs(&env.backends).await.expect("copies").remove(0);
    assert_eq!(entry.err().map(|it| it.kind), Some(FailureKind::Unexpected));
}
