//! Plays a scenario file: starts its run, injects its actions and checks the final state.

use crate::User;
use crate::env::{HOLDER, TestEnv};
use crate::test_case::{ExpectedState as Expected, TestAction, TestCase};
use crate::witness::EvictionChecker;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::base::time::parse_duration;
use pitstop::domain::forecast::options::DrainOptions;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{
    Outcome, RunChange, RunCommand, RunState, RunView, StepState, StepView,
};
use pitstop::engine::forecast::forecast;
use pitstop::engine::{PlanInput, Run};
use pitstop::sim;
use pitstop::sim::api::faults::Connection;
use pitstop::sim::scenario::event::is_match;
use pitstop::sim::store::resources::{LEASES, NAMESPACES, NODES, POD_DISRUPTION_BUDGETS, PODS};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Builds the run request that a test case describes.
pub fn build_request(case: &TestCase) -> Request {
    let defaults = DrainOptions::default();
    Request {
        drain: DrainOptions {
            force: case.drain.force,
            delete_emptydir_data: case.drain.delete_emptydir_data,
            timeout: case.drain.timeout.as_deref().map_or(defaults.timeout, expect_duration),
            disable_eviction: case.drain.disable_eviction,
            parallel: case.drain.parallel.unwrap_or(1),
            ..defaults
        },
        lock: case.lock,
        ..Request::new(case.kind, case.nodes.iter().map(|name| NodeName::from(name.as_str())).collect())
    }
}

fn expect_duration(text: &str) -> Duration {
    parse_duration(text).expect("a duration")
}

/// Runs a test case in an environment that was started from its scenario, and asserts all its expectations.
pub async fn run_case_in(env: TestEnv, name: &str, case: &TestCase) {
    for class in &case.excused {
        env.excuse(class);
    }
    for scripted in &case.before {
        apply_action(&env, None, scripted).await;
    }

    let plan_input = PlanInput::fetch(&env.backends).await.expect("facts");
    let request = build_request(case);
    let guard_input = GuardInput::from_cluster(&plan_input.cluster);
    let granted = grant(&Policy::default(), &request, guard_input, Confirmation::Flag { context: None });
    match (granted, &case.denied) {
        (Ok(_), None) => {}
        (Err(failure), Some(message)) => {
            assert!(failure.to_line().contains(message.as_str()), "{name}: {failure}");
            return assert_final_state(name, case, &env);
        }
        (Ok(_), Some(_)) => panic!("{name}: was not denied"),
        (Err(failure), None) => panic!("{name}: {failure}"),
    }

    if let Some(verdict) = &case.verdict {
        let prediction =
            forecast(&env.backends.cluster, &request.nodes, &request.drain).await.expect("a forecast");
        let found = format!("{:?}", prediction.verdict()).to_lowercase();
        assert!(found.starts_with(verdict.as_str()), "{name}: predicted {found}, not {verdict}");
    }

    let stop = CancellationToken::new();
    let checker = EvictionChecker::new(env.sim.store()).spawn(stop.clone());
    let prediction = crate::forecast::predict(&env, &request).await;
    let run =
        User::new(&env.backends).automatic(!case.step_by_step).begin_despite_refusals(&request).await.run;
    let view = drive_run(name, case, &env, run).await;

    stop.cancel();
    checker.await.expect("the checker").verify(name, &case.nodes, false);
    assert_run(name, case, &view);
    crate::forecast::assert_matches_run(name, prediction.as_ref(), &view, !case.during.is_empty());
    assert_final_state(name, case, &env);
}

/// Drives a run to its end, confirming steps and injecting the test case's actions.
pub async fn drive_run(name: &str, case: &TestCase, env: &TestEnv, mut run: Run) -> RunView {
    let mut view: Option<RunView> = None;
    let mut pending: Vec<_> = case.during.iter().collect();
    let deadline = tokio::time::Instant::now() + Duration::from_hours(3);
    loop {
        let event = tokio::time::timeout_at(deadline, run.events.recv()).await;
        let event = event.unwrap_or_else(|_| panic!("{name}: the run hangs: {view:#?}"));
        let Some(event) = event else { break };
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }

        let current = view.as_ref().expect("the plan is sent first");
        let (kind, failed) = match &event.change {
            RunChange::StepStarted { step, .. } => (Some(current.steps[*step].step.kind), false),
            RunChange::State { state: RunState::Failed, .. } => {
                (current.current().map(|index| current.steps[index].step.kind), true)
            }
            RunChange::State { state: RunState::Waiting, .. } => {
                let index = current.current().expect("a step waits");
                let kind = current.steps[index].step.kind;
                for item in pending.extract_if(.., |item| item.before && item.at == kind).collect::<Vec<_>>()
                {
                    tokio::time::sleep(item.after.as_deref().map(expect_duration).unwrap_or_default()).await;
                    apply_action(env, Some(&run), &item.deed).await;
                }
                let _ = run.commands.send(RunCommand::Confirm(index)).await;
                (None, false)
            }
            _ => (None, false),
        };

        let Some(kind) = kind else { continue };
        let (due, rest): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|item| item.at == kind && item.failed == failed && !item.before);
        pending = rest;

        if failed && due.is_empty() {
            // No action handles this failure, so end the run in its failed state.
            run.commands = tokio::sync::mpsc::channel(1).0;
        }

        for item in due {
            if let Some(after) = &item.after {
                tokio::time::sleep(expect_duration(after)).await;
            }
            apply_action(env, Some(&run), &item.deed).await;
        }
    }

    assert!(pending.is_empty(), "{name}: did not happen: {pending:?}");
    view.expect("a run")
}

async fn apply_action(env: &TestEnv, run: Option<&Run>, scripted: &TestAction) {
    let store = env.sim.store();
    let machine = |node: &str| env.sim.machine(node).expect("a machine").clone();
    let send = async |command: RunCommand| {
        let run = run.expect("a run");
        run.commands.send(command).await.expect("the run listens");
    };
    let set_cordon = |node: &str, cordoned: bool| {
        let changed = store.modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = json!(cordoned));
        changed.expect("the node");
    };

    match scripted {
        TestAction::Abort => send(RunCommand::Abort).await,
        TestAction::Retry => send(RunCommand::Retry).await,
        TestAction::Interrupt => run.expect("a run").cancel.cancel(),
        TestAction::Uncordon { node } => set_cordon(node, false),
        TestAction::Cordon { node } => set_cordon(node, true),
        TestAction::DeleteNode { node } => {
            env.sim.act(sim::scenario::Action::DeleteNode { node: node.clone() }).await;
        }
        TestAction::Annotate { node, key, value } => {
            let changed =
                store.modify(&NODES, "", node, |node| node["metadata"]["annotations"][key] = json!(value));
            changed.expect("the node");
        }
        TestAction::ApiDown { lasts: duration } => {
            env.sim.faults().set_connection_for(Connection::Down, expect_duration(duration));
        }
        TestAction::Lock { holder, lasts: duration } => {
            let duration = duration.as_deref().map_or(3600, |duration| expect_duration(duration).as_secs());
            let now = store.now_micro();
            let lease = json!({
                "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": { "name": "pitstop", "namespace": "kube-system" },
                "spec": { "holderIdentity": holder, "leaseDurationSeconds": duration, "renewTime": now, "acquireTime": now },
            });
            store.create(&LEASES, lease).expect("a lease");
        }
        // Put a file where the snapshot directory should be.
        TestAction::NoRoom => std::fs::write(env.dir.path().join("snapshots"), "").expect("a file"),
        TestAction::PowerOff { node } => machine(node).power_off(),
        TestAction::PowerOn { node } => machine(node).power_on(),
        TestAction::NewMachine { node } => env.sim.replace(node).expect("a new machine"),
        TestAction::Sim { action } => env.sim.act(action.clone()).await,
        TestAction::Wait { lasts: duration } => tokio::time::sleep(expect_duration(duration)).await,
        other => modify_store(env, other),
    }
}

/// Applies the actions that edit the store directly, as no API client would.
fn modify_store(env: &TestEnv, scripted: &TestAction) {
    let store = env.sim.store();
    match scripted {
        TestAction::Budget { namespace, name, allowed, disrupted, touched } => {
            let changed = store.modify(&POD_DISRUPTION_BUDGETS, namespace, name, |budget| {
                if *touched {
                    budget["spec"]["maxUnavailable"] = json!(2);
                }
                if let Some(allowed) = allowed {
                    budget["status"]["disruptionsAllowed"] = json!(allowed);
                }
                for number in 0..*disrupted {
                    budget["status"]["disruptedPods"][format!("ghost-{number}")] =
                        json!("2026-01-01T00:00:00Z");
                }
            });
            changed.expect("the budget");
        }
        TestAction::Ending { namespace } => {
            let changed = store.modify(&NAMESPACES, "", namespace, |namespace| {
                namespace["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
                namespace["status"]["phase"] = json!("Terminating");
            });
            changed.expect("the namespace");
        }
        TestAction::Remove { namespace, name } => {
            for pod in store.list(&PODS, Some(namespace)) {
                let found = pod["metadata"]["name"].as_str().expect("a name");
                if is_match(name, found) {
                    store.remove(&PODS, namespace, found);
                }
            }
        }
        _ => {}
    }
}

fn state_and_message(view: &StepView) -> (&'static str, String) {
    match &view.state {
        StepState::Pending => ("pending", String::new()),
        StepState::Running(_) => ("running", String::new()),
        StepState::Ended(Outcome::Done(message), _) => ("done", message.clone()),
        StepState::Ended(Outcome::Warned(message), _) => ("warned", message.clone()),
        StepState::Ended(Outcome::Skipped(message), _) => ("skipped", message.message().to_owned()),
        StepState::Ended(Outcome::Failed(failure), _) => ("failed", failure.to_line()),
        StepState::Ended(Outcome::Aborted, _) => ("aborted", String::new()),
    }
}

fn assert_run(name: &str, case: &TestCase, view: &RunView) {
    let summary: Vec<String> = view
        .steps
        .iter()
        .map(|step| format!("{} {:?}", step.step.kind.name(), state_and_message(step)))
        .collect();
    let summary = summary.join("\n");
    assert_eq!(Some(view.state), case.end, "{name}:\n{summary}");

    let parts = [(false, &case.steps), (true, &case.undo)];
    for (is_undo, expected) in parts {
        for (kind, want) in expected {
            let (want, message) = want.split_once(':').unwrap_or((want, ""));
            let of_kind = |step: &&StepView| step.step.kind == *kind && step.is_undo == is_undo;
            let found: Vec<&StepView> = view.steps.iter().filter(of_kind).collect();
            assert!(!found.is_empty(), "{name}: no step {kind:?}:\n{summary}");
            for step in found {
                let (actual, text) = state_and_message(step);
                assert_eq!(actual, want, "{name}: {kind:?} {text}\n{summary}");
                assert!(text.contains(message.trim()), "{name}: {kind:?} reported {text:?}\n{summary}");
            }
        }

        if is_undo {
            let kinds: Vec<StepKind> =
                view.steps.iter().filter(|step| step.is_undo).map(|step| step.step.kind).collect();
            assert_eq!(kinds.len(), expected.len(), "{name}: undo {kinds:?}");
        }
    }

    assert_eq!(view.left.len(), case.left.len(), "{name}: left {:?}", view.left);
    for (actual, want) in view.left.iter().zip(&case.left) {
        assert!(actual.contains(want.as_str()), "{name}: left {actual:?}, not {want:?}");
    }
}

fn assert_final_state(name: &str, case: &TestCase, env: &TestEnv) {
    let expected = &case.world;
    assert!(env.host_pods().is_empty(), "{name}: a host pod is left");

    for machine in env.sim.machines() {
        let want = expected.reboots.get(machine.name()).copied().unwrap_or(0);
        assert_eq!(machine.reboots(), want, "{name}: reboots of {}", machine.name());
    }

    for node in env.nodes() {
        let node_name = node["metadata"]["name"].as_str().expect("a name").to_owned();
        let is_cordoned = node["spec"]["unschedulable"] == json!(true);
        assert_eq!(is_cordoned, expected.cordoned.contains(&node_name), "{name}: cordon of {node_name}");

        let is_annotated = node["metadata"]["annotations"]
            .as_object()
            .is_some_and(|annotations| annotations.keys().any(|key| key.starts_with("pitstop.dev/")));
        assert_eq!(is_annotated, expected.noted.contains(&node_name), "{name}: notes on {node_name}");

        if let Some(machine) = env.sim.machine(&node_name).filter(|machine| machine.reboots() > 0) {
            let reported = node["status"]["nodeInfo"]["bootID"].as_str();
            assert!(
                case.end != Some(RunState::Done) || reported == Some(machine.boot_id().as_str()),
                "{name}: {node_name} reports an old boot"
            );
        }
    }
    assert_lease(name, expected.lease.as_deref(), env);

    for node in &expected.drained {
        let remaining: Vec<String> = env
            .sim
            .store()
            .list(&PODS, None)
            .iter()
            .filter(|pod| is_evictable_on(pod, node))
            .map(|pod| pod["metadata"]["name"].to_string())
            .collect();
        assert!(remaining.is_empty(), "{name}: left on {node}: {remaining:?}");
    }

    let files = std::fs::read_dir(env.dir.path().join("snapshots")).into_iter().flatten().flatten();
    let snapshots = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "db")).count();
    assert_eq!(snapshots, expected.snapshots, "{name}: snapshots");
    assert_evictions(name, expected, env);

    if let Some(max) = expected.refused_evictions {
        let audit = env.sim.store().audit_log();
        let refused =
            audit.iter().filter(|entry| entry.path.ends_with("/eviction") && entry.code >= 400).count();
        assert!(refused <= max, "{name}: {refused} refused evictions, more than {max}");
    }
}

/// Asserts the status codes, number and order of eviction requests. Only accepted evictions count for the
/// order.
fn assert_evictions(name: &str, expected: &Expected, env: &TestEnv) {
    let audit = env.sim.store().audit_log();
    let requests: Vec<(&str, u16)> = audit
        .iter()
        .filter_map(|entry| Some((entry.path.strip_suffix("/eviction")?, entry.code)))
        .filter_map(|(path, code)| Some((path.rsplit_once('/')?.1, code)))
        .collect();

    if let Some(want) = &expected.refusals {
        let actual: BTreeSet<u16> =
            requests.iter().map(|(_, code)| *code).filter(|code| *code >= 400).collect();
        assert_eq!(actual, want.iter().copied().collect(), "{name}: refusals {requests:?}");
    }
    if let Some(max) = expected.evictions {
        assert!(requests.len() <= max, "{name}: {} evictions, more than {max}: {requests:?}", requests.len());
    }

    let mut rest = requests.iter().filter(|(_, code)| *code < 400);
    for pattern in &expected.order {
        assert!(
            rest.any(|(pod, _)| is_match(pattern, pod)),
            "{name}: {pattern} does not come in the order {:?}: {requests:?}",
            expected.order
        );
    }
}

fn is_evictable_on(pod: &Value, node: &str) -> bool {
    let is_daemon = pod["metadata"]["ownerReferences"][0]["kind"] == json!("DaemonSet");
    let is_mirror = !pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null();
    pod["spec"]["nodeName"] == json!(node) && !is_daemon && !is_mirror
}

fn assert_lease(name: &str, want: Option<&str>, env: &TestEnv) {
    let lease = env.sim.store().get(&LEASES, "kube-system", "pitstop");
    match want.unwrap_or("absent") {
        "absent" => {
            let holder = lease.as_ref().map(|lease| lease["spec"]["holderIdentity"].clone());
            assert!(holder.is_none_or(|holder| holder.is_null() || holder == json!("")), "{name}: {lease:?}");
        }
        "tombstone" => {
            let lease = lease.unwrap_or_else(|| panic!("{name}: no lease"));
            assert!(
                lease.to_string().contains("failed at") || lease.to_string().contains("interrupted at"),
                "{name}: {lease}"
            );
        }
        "foreign" => {
            let lease = lease.unwrap_or_else(|| panic!("{name}: no lease"));
            assert_ne!(lease["spec"]["holderIdentity"], json!(HOLDER), "{name}");
        }
        other => panic!("{name}: lease {other:?}"),
    }
}
