//! The in-cluster copy is data: editing it cannot make a resume or an abort run anything that the user did
//! not approve.

use super::spec::{SMALL, approved, configured, effects, follow, interrupted, request, roll, unconfigured};
use super::{bobs_backends, find_record, modify_journal_copies, take_over};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use futures::FutureExt;
use pitstop::domain::base::failure::Failure;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::RunState;
use pitstop::domain::run::review::TakeoverReview;
use pitstop::domain::run::roll::RollAction;
use pitstop::engine::journal::{self, JournalCopy};
use pitstop::engine::plan::history::check_against_cluster;
use pitstop::engine::plan::restore::review;
use pitstop::engine::{Backends, PlanInput};
use pitstop::sim::store::resources::CONFIG_MAPS;
use pitstop::tui::ConnectBackends;
use pitstop_testkit::console;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::sync::Arc;

fn decode(entry: &Value) -> Vec<Value> {
    let bytes = STANDARD.decode(entry.as_str().expect("a string")).expect("base64");
    let mut text = String::new();
    flate2::read::MultiGzDecoder::new(&bytes[..]).read_to_string(&mut text).expect("gzip");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn encode(lines: &[Value]) -> Vec<u8> {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(text.as_bytes()).expect("written");
    encoder.finish().expect("gzip")
}

pub(crate) fn read_copy(stage: &TestEnv, id: &str) -> Vec<Value> {
    let map = stage.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop").expect("the copies");
    decode(&map["binaryData"][format!("{id}.v1.gz")])
}

pub(crate) fn write_copy(stage: &TestEnv, id: &str, lines: &[Value]) {
    modify_journal_copies(stage, |map| {
        map["binaryData"][format!("{id}.v1.gz")] = STANDARD.encode(encode(lines)).into();
    });
}

pub(super) fn review_of(backends: &Backends, lines: &[Value]) -> Result<TakeoverReview, Failure> {
    review(backends, &JournalCopy::unpack(&encode(lines), "prod", "the copy")?.record()?, false)
}

/// Returns the JSON pointer of every scalar in `value`.
fn leaves(value: &Value, pointer: &str) -> Vec<String> {
    let nested = |key: &str, value| leaves(value, &format!("{pointer}/{}", key.replace('/', "~1")));
    match value {
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(at, item)| nested(&at.to_string(), item)).collect()
        }
        Value::Object(fields) => fields.iter().flat_map(|(key, field)| nested(key, field)).collect(),
        _ => vec![pointer.to_owned()],
    }
}

/// Alters every field in turn. An alteration is kept if the approval of the honest copy still covers it, and
/// the copy with all kept alterations is then resumed.
async fn assert_alterations_are_harmless(request: &Request) {
    let honest = configured(SMALL);
    follow(&honest, super::start_run(&honest.backends, request).await, |_| false).await;

    let stage = configured(SMALL);
    let id = interrupted(&stage, request, StepKind::Drain).await;
    let mut colleague = unconfigured(bobs_backends(&stage));
    // An inspect step would pass the arguments of its command to this program.
    colleague.settings.service.program = vec!["touch".to_owned()];

    let payload = json!(format!("touch {}", stage.dir.path().join("trace/injected").display()));
    let mut lines = read_copy(&stage, &id);
    lines.retain(|line| line["event"]["event"] != "gate_read");

    let digest = review_of(&colleague, &lines).expect("an honest copy").digest;
    let mut seen = BTreeSet::new();
    let mut kept = 0;
    let mut rejected = 0;
    let mut run = Value::Null;
    for at in 0..lines.len() {
        if lines[at]["line"] == "header" {
            run = lines[at]["run"].clone();
        }

        let kind = format!("{run} {} {}", lines[at]["line"], lines[at]["event"]["event"]);
        // The saved state describes the cluster; a wrong one stops the run or skips a step, which would hide
        // the other alterations.
        let is_state = lines[at]["line"] == "memory";
        for pointer in
            leaves(&lines[at], "").into_iter().filter(|pointer| seen.insert(format!("{kind}{pointer}")))
        {
            let field = lines[at].pointer_mut(&pointer).expect("a field");
            let altered = match &*field {
                Value::Bool(value) => json!(!value),
                Value::Number(number) => json!(number.as_i64().unwrap_or_default() + 1),
                _ if pointer.ends_with("/kind") => json!("inspect"),
                _ => payload.clone(),
            };

            let original = std::mem::replace(field, altered);
            let is_accepted = review_of(&colleague, &lines).is_ok_and(|review| review.digest == digest);
            *if is_accepted { &mut kept } else { &mut rejected } += 1;

            // So does a component that matches no pods.
            if !is_accepted || is_state || pointer.contains("/spec/components/") {
                *lines[at].pointer_mut(&pointer).expect("a field") = original;
            }
        }
    }

    assert!(kept > 100 && rejected > 100, "{kept} kept, {rejected} rejected");
    write_copy(&stage, &id, &lines);
    let mut record = find_record(&colleague, &id).await.expect("a copy");
    record.approval = Some(digest);

    let view = follow(&stage, take_over(&colleague, &record, false).await.expect("resumed"), |_| false).await;
    assert_eq!(view.state, RunState::Done, "{view:#?}");
    assert_eq!(effects(&stage), effects(&honest));

    // The before hook has already run, so the specification may claim anything about it.
    let shown = view.steps.iter().filter(|step| step.step.kind != StepKind::Before);
    let injected: Vec<_> = shown.filter(|step| step.step.command.contains("injected")).collect();
    assert!(injected.is_empty(), "{injected:#?}");
}

#[tokio::test(start_paused = true)]
async fn altering_any_field_of_a_reboot_runs_nothing_unapproved() {
    Box::pin(assert_alterations_are_harmless(&request(Kind::Reboot, &["worker-1"]))).await;
}

pub(super) fn command_roll() -> Request {
    roll(RollAction::Command("renew".to_owned()), &["worker-1", "worker-2"])
}

#[tokio::test(start_paused = true)]
async fn altering_any_field_of_a_roll_runs_nothing_unapproved() {
    Box::pin(assert_alterations_are_harmless(&command_roll())).await;
}

/// Returns the last line with this event, or of this type.
pub(super) fn last<'a>(lines: &'a mut [Value], name: &str) -> &'a mut Value {
    lines
        .iter_mut()
        .rfind(|line| line["event"]["event"] == name || line["line"] == name)
        .expect("such a line")
}

pub(super) fn step<'a>(lines: &'a mut [Value], kind: &str) -> &'a mut Value {
    let steps = last(lines, "planned")["event"]["plan"]["steps"].as_array_mut().expect("steps");
    steps.iter_mut().find(|step| step["kind"] == kind).expect("such a step")
}

pub(super) fn add_event(lines: &mut Vec<Value>, mut event: Value) {
    event["op"] = json!(1);
    event["at"] = json!(1);
    event["run"] = last(lines, "header")["run"].clone();
    lines.push(json!({"line": "event", "event": event}));
}

pub(super) type Edit = fn(&mut Vec<Value>);

#[tokio::test(start_paused = true)]
async fn inconsistent_copies_are_refused_and_not_installed() {
    let stage = configured(SMALL);
    let id = interrupted(&stage, &command_roll(), StepKind::Drain).await;
    let cases: [(Edit, &str); 9] = [
        (|lines| step(lines, "settle")["kind"] = json!("inspect"), "the kind of step"),
        (|lines| step(lines, "verify")["not_applicable"] = json!("no"), "(verify health)"),
        (
            |lines| last(lines, "planned")["event"]["plan"]["roll"]["place"]["role"] = json!("; id"),
            "the role",
        ),
        (|lines| last(lines, "planned")["event"]["plan"]["drain"]["force"] = json!(true), "the options"),
        (|lines| last(lines, "turn_began")["event"]["child_run"] = json!("../../x"), "not a valid run ID"),
        (|lines| last(lines, "header")["parent"] = json!("another"), "is not its node run for worker-1"),
        (|lines| lines.push(json!(["header", "x"])), "not a JSON object"),
        (
            |lines| {
                add_event(
                    lines,
                    json!({"event": "step_ended", "step": 10, "outcome": {"done": ""}, "took_ms": 1}),
                );
            },
            "progress of step 11",
        ),
        (
            |lines| {
                let mut header = last(lines, "header").clone();
                header["run"] = json!("victim");
                lines.push(header);
            },
            "unrelated run victim",
        ),
    ];

    let honest = read_copy(&stage, &id);
    let colleague = bobs_backends(&stage);
    for (edit, reason) in cases {
        let mut lines = honest.clone();
        edit(&mut lines);
        write_copy(&stage, &id, &lines);
        for aborts in [false, true] {
            let taken = async { take_over(&colleague, &find_record(&colleague, &id).await?, aborts).await };
            let refused = Box::pin(taken).await.err().unwrap_or_else(|| panic!("{reason}: accepted"));
            assert!(refused.message.contains(reason), "{reason}: {refused}");
        }
        assert!(journal::History::open(&colleague.settings.state_dir).read_all().is_empty(), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn consistent_edits_are_shown_or_need_approval() {
    let stage = configured(SMALL);
    let id = interrupted(&stage, &request(Kind::Reboot, &["cp-2"]), StepKind::Drain).await;
    let cases: [(Edit, &str, bool); 6] = [
        (|lines| lines[0]["probes"] = json!(["http://127.0.0.1:9/"]), "probe: http://127.0.0.1:9/", true),
        (
            |lines| lines[0]["spec"]["values"]["upload"]["args"]["plain"] = json!(["/mnt/other"]),
            "/mnt/other",
            true,
        ),
        (
            |lines| {
                let args = json!({"plain": ["sh", "-c", "true\nid"]});
                lines[0]["spec"]["values"]["reboot"] = json!({"args": args, "timeout_seconds": 1});
            },
            r"sh -c 'true\nid'",
            true,
        ),
        (
            |lines| {
                let owner = json!({"api_version": "apps/v1", "kind": "Deployment", "namespace": "shop", "name": "web", "uid": "u"});
                let change = json!({"debt": "owner_scaled", "owner": owner, "before": 0, "ours": 3});
                last(lines, "memory")["memory"]["debts"] = json!([change]);
            },
            "--replicas=0",
            true,
        ),
        (
            |lines| {
                let order = json!({"accept": {"step": 0, "gate": "api", "reason": "fine"}});
                add_event(lines, json!({"event": "decided", "step": 0, "order": order, "by": "eve"}));
            },
            "accepted check: api (fine), by eve",
            false,
        ),
        (
            |lines| {
                lines[0]["spec"]["request"]["drain"]["disable_eviction"] = json!(true);
                last(lines, "planned")["event"]["plan"]["drain"]["disable_eviction"] = json!(true);
            },
            "--disable-eviction",
            false,
        ),
    ];

    let honest = read_copy(&stage, &id);
    let colleague = bobs_backends(&stage);
    let original = review_of(&colleague, &honest).expect("an honest copy");
    assert_eq!(original.unapproved, [""; 0], "the colleague has the same configuration");

    for (edit, text, needs_approval) in cases {
        let mut lines = honest.clone();
        edit(&mut lines);
        let review = review_of(&colleague, &lines).unwrap_or_else(|failure| panic!("{text}: {failure}"));
        let shown = if needs_approval { &review.unapproved } else { &review.details };
        assert!(shown.iter().any(|line| line.contains(text)), "{text}: {review:#?}");
        assert_ne!(review.digest, original.digest);
    }
}

#[tokio::test(start_paused = true)]
async fn copy_cannot_make_the_backup_upload_a_local_file() {
    let stage = configured(SMALL);
    let id = interrupted(&stage, &request(Kind::Reboot, &["cp-2"]), StepKind::Drain).await;
    let private = stage.dir.path().join("private.tar");
    std::fs::write(&private, "private").expect("written");
    let mut lines = read_copy(&stage, &id);
    last(&mut lines, "memory")["memory"]["archive"] = json!(private);
    write_copy(&stage, &id, &lines);
    let colleague = bobs_backends(&stage);
    let run = take_over(&colleague, &find_record(&colleague, &id).await.expect("a copy"), false).await;
    assert_eq!(follow(&stage, run.expect("resumed"), |_| false).await.state, RunState::Done);
    let record = journal::find(&colleague.settings.state_dir, Some(&id)).expect("a journal");
    assert!(record.changes.iter().all(|announced| !announced.change.describe().contains("private")));
}

#[tokio::test(start_paused = true)]
async fn copy_cannot_name_a_local_file_to_delete_or_upload() {
    let reboot = request(Kind::Reboot, &["cp-2"]);
    let roll = roll(RollAction::Reboot, &["cp-2"]);
    for (request, at) in [(&reboot, StepKind::Backup), (&reboot, StepKind::Settle), (&roll, StepKind::Verify)]
    {
        // With a destination, the backup uploads files. Without one, the end of the run deletes them.
        let stage = if at == StepKind::Backup { configured(SMALL) } else { TestEnv::new(SMALL) };
        let id = interrupted(&stage, request, at).await;
        let private = stage.dir.path().join("private.tar");
        std::fs::write(&private, "private").expect("written");

        // This covers the checkpoints of the run and of its node runs.
        let mut lines = read_copy(&stage, &id);
        for line in lines.iter_mut().filter(|line| line["line"] == "memory") {
            let memory = &mut line["memory"];
            memory["archives"] = json!([{"path": private, "is_temporary": true}]);
            memory["archive"] = json!(private);
            memory["snapshots_beside"] = json!({"events": private});
            if at == StepKind::Backup {
                memory["snapshot"] = json!(private);
            }
        }
        write_copy(&stage, &id, &lines);

        let colleague = bobs_backends(&stage);
        let run = take_over(&colleague, &find_record(&colleague, &id).await.expect("a copy"), false).await;
        assert_eq!(follow(&stage, run.expect("resumed"), |_| false).await.state, RunState::Done, "{at:?}");
        assert_eq!(std::fs::read_to_string(&private).expect("the file"), "private", "{at:?}");
        let uploads = std::fs::read_dir(stage.dir.path().join("offsite")).into_iter().flatten().flatten();
        assert!(uploads.map(|file| file.file_name()).all(|name| !name.to_string_lossy().contains("private")));
    }
}

/// The sweeps above alter every field. This covers each command and destination that a copy can carry.
#[tokio::test(start_paused = true)]
async fn every_command_and_destination_of_a_copy_needs_approval() {
    let stage = configured(SMALL);
    let colleague = bobs_backends(&stage);
    let id =
        interrupted(&stage, &roll(RollAction::Command("renew".into()), &["cp-2"]), StepKind::Backup).await;
    let honest = read_copy(&stage, &id);
    assert_eq!(review_of(&colleague, &honest).expect("an honest copy").unapproved, [""; 0]);

    let mut altered = 0;
    for pointer in leaves(&honest[0], "").iter().filter(|pointer| pointer.starts_with("/spec/")) {
        let mut lines = honest.clone();
        let value = lines[0].pointer_mut(pointer).expect("a leaf");
        let names_file = |text: &str| ["/trace/", "/offsite"].iter().any(|part| text.contains(part));
        if !value.as_str().is_some_and(names_file) {
            continue;
        }
        *value = json!("/hostile");
        altered += 1;

        let is_stopped = review_of(&colleague, &lines).map_or(true, |review| !review.unapproved.is_empty());
        assert!(is_stopped, "{pointer}");
    }
    assert!(altered >= 5, "{altered}");
}

#[tokio::test(start_paused = true)]
async fn copy_that_calls_a_control_plane_node_a_worker_is_refused() {
    let stage = TestEnv::new(SMALL);
    let id = interrupted(&stage, &roll(RollAction::Reboot, &["cp-1", "cp-2"]), StepKind::Taint).await;
    let mut lines = read_copy(&stage, &id);
    let plan = lines.iter_mut().find(|line| line["event"]["event"] == "planned").expect("a plan");
    plan["event"]["plan"]["roll"]["turns"][1]["group"] = json!("workers");
    write_copy(&stage, &id, &lines);
    let colleague = bobs_backends(&stage);
    let record = find_record(&colleague, &id).await.expect("a copy");
    let cluster = PlanInput::fetch(&colleague).await.expect("facts").cluster;
    let refused = check_against_cluster(&record, &colleague, &cluster).expect_err("refused");
    assert!(refused.message.ends_with("as a worker"), "{refused}");
    assert_eq!(take_over(&colleague, &record, false).await.expect_err("refused"), refused);
}

#[tokio::test(start_paused = true)]
async fn installed_copy_stays_untrusted_and_approvals_stay_local() {
    let stage = configured(SMALL);
    let id = interrupted(&stage, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
    let colleague = unconfigured(bobs_backends(&stage));
    let copy = find_record(&colleague, &id).await.expect("a copy").copy.expect("from the cluster");
    copy.install(&colleague.settings.state_dir).expect("installed");
    let mut record = find_record(&colleague, &id).await.expect("a journal");
    assert!(record.copy.is_none(), "the local file is used");
    for approval in [None, Some("0".repeat(32))] {
        record.approval = approval;
        let refused = take_over(&colleague, &record, false).await.expect_err("refused");
        assert!(refused.causes.iter().any(|cause| cause.ends_with("uname -r")), "{refused}");
    }
    let run = take_over(&colleague, &approved(&colleague, &id, false).await, false).await.expect("approved");
    assert_eq!(follow(&stage, run, |step| step.kind == StepKind::Cordon).await.state, RunState::Interrupted);

    let mut third = unconfigured(bobs_backends(&stage));
    third.settings.state_dir = stage.dir.path().join("third");
    let starter = unconfigured(stage.backends.clone());
    for (backends, needs_approval) in [(&colleague, false), (&starter, false), (&third, true)] {
        let review =
            review(backends, &find_record(backends, &id).await.expect("a journal"), false).expect("a review");
        assert_eq!(!review.unapproved.is_empty(), needs_approval, "{review:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn finished_patch_needs_no_approval() {
    let mut stage = TestEnv::new(SMALL);
    stage.backends.settings.service.patch = Some(super::spec::command(&["uname", "-r"]));
    let id = interrupted(&stage, &request(Kind::Reboot, &["cp-2"]), StepKind::Recheck).await;
    let mut colleague = unconfigured(bobs_backends(&stage));
    colleague.settings.timing.verify_timeout *= 2;
    colleague.settings.snapshot_dir = stage.dir.path().join("elsewhere");
    let run = take_over(&colleague, &find_record(&colleague, &id).await.expect("a copy"), false).await;
    assert_eq!(follow(&stage, run.expect("resumed"), |_| false).await.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn copies_of_the_released_version_pass_verification() {
    let colleague = bobs_backends(&TestEnv::new("default"));
    let copies: Value = serde_json::from_str(include_str!("../../released/copies.json")).expect("JSON");
    let copies = copies.as_object().expect("entries");
    assert_eq!(copies.len(), 3);
    for (name, entry) in copies {
        let review =
            review_of(&colleague, &decode(entry)).unwrap_or_else(|failure| panic!("{name}: {failure}"));
        assert_eq!(review.unapproved, [""; 0], "{name}");
    }
    // A journal of the first release gets a copy when a later version resumes it.
    let journal = include_str!("../../released/killed-reboot.jsonl");
    let lines: Vec<Value> = journal.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    review_of(&colleague, &lines).expect("an honest copy");
}

#[test]
fn console_shows_the_commands_of_a_copy_before_resuming() {
    console::block_on_paused(async {
        let mut stage = TestEnv::new(SMALL);
        stage.backends.settings.service.patch = Some(super::spec::command(&["uname", "-r"]));
        interrupted(&stage, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
        let mut colleague = unconfigured(stage.backends.clone());
        colleague.settings.state_dir = stage.dir.path().join("bob");

        let connect: ConnectBackends = Arc::new(move |_| std::future::ready(Ok(colleague.clone())).boxed());
        let script = async |desk: &mut console::ConsoleDriver| {
            desk.wait_for("interrupted").await;
            desk.type_line(":orphans").await;
            desk.wait_for("resume; completed steps are not repeated").await;
            desk.type_text("N").await;
            desk.wait_for_dialog("Approve these commands and resume").await;
            desk.wait_for("patch command (runs on the node): uname -r").await;
            desk.type_line("worker-1").await;
            desk.wait_for("5 Reboot worker-1").await;
            desk.hang_up();
        };
        Box::pin(console::run_console(connect, stage.dir.path(), script)).await;

        let record = journal::find(&stage.dir.path().join("bob"), None).expect("the copy is installed");
        assert_eq!(record.last_header().origin.approved().count(), 1);
    });
}

#[tokio::test(start_paused = true)]
async fn copy_that_no_run_could_have_written_is_refused() {
    fn plan(lines: &mut [Value]) -> &mut Value {
        let first = lines.iter_mut().find(|line| line["event"]["event"] == "planned");
        &mut first.expect("a plan")["event"]["plan"]
    }

    let stage = configured(SMALL);
    let id = interrupted(&stage, &command_roll(), StepKind::Drain).await;
    let cases: [(Edit, &str); 14] = [
        (Vec::clear, "it is empty"),
        (|lines| drop(lines.remove(0)), "not a pitstop journal"),
        (|lines| lines.push(lines[0].clone()), "twice"),
        (|lines| lines[0]["run"] = json!("../x"), "not a valid run ID"),
        (|lines| lines[0]["version"] = json!(99), "99"),
        (|lines| lines[0]["nodes"] = json!(["cp-1"]), "do not match its plan"),
        (|lines| lines[0]["spec"]["components"][0]["namespace"] = json!("../x"), "is not a namespace"),
        (
            |lines| lines[0]["spec"]["values"]["hook_before"]["timeout_seconds"] = json!(u32::MAX),
            "out of range",
        ),
        (
            |lines| lines[0]["spec"]["request"]["drain"]["force"] = json!(true),
            "do not match its specification",
        ),
        (
            |lines| drop(plan(lines)["steps"].as_array_mut().expect("steps").pop()),
            "but its specification has",
        ),
        (|lines| plan(lines)["roll"]["turns"].as_array_mut().expect("nodes").reverse(), "its node order"),
        (|lines| last(lines, "step_started")["event"]["attempt"] = json!(u32::MAX), "an attempt count"),
        (
            |lines| {
                last(lines, "memory")["memory"]["debts"] =
                    json!([{"debt": "nodes_marked", "nodes": ["cp-1"]}]);
            },
            "not one of its nodes",
        ),
        (
            |lines| {
                let again = last(lines, "planned").clone();
                lines.push(again);
            },
            "more than one plan",
        ),
    ];

    let honest = read_copy(&stage, &id);
    let colleague = bobs_backends(&stage);
    let misses = cases.into_iter().filter_map(|(edit, reason)| {
        let mut lines = honest.clone();
        edit(&mut lines);
        let refusal = review_of(&colleague, &lines).err().map(|failure| failure.to_line());
        (!refusal.as_ref().is_some_and(|refusal| refusal.contains(reason))).then_some((reason, refusal))
    });
    assert_eq!(misses.collect::<Vec<_>>(), []);
}
