//! Console fixtures for runs in various states, built from run events.

use super::cluster::{FIRST_GENERATION, etcd_led_by, loaded};
use super::{NOW, ago, send};
use pitstop::console::model::Model;
use pitstop::console::update::msg::Msg;
use pitstop::domain::base::failure::{Failure, FailureKind};
use pitstop::domain::base::ids::{NodeName, OpId, RunId};
use pitstop::domain::base::time::Stamp;
use pitstop::domain::cluster::feed::{Delta, Observation};
use pitstop::domain::cluster::lock::LeaseRow;
use pitstop::domain::cluster::node::{CordonNote, NodeRow};
use pitstop::domain::health::gate::{Gate, Verdict};
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::{Plan, Step, StepKind};
use pitstop::domain::run::progress::{
    EvictionStatus, Outcome, PodProgress, Progress, RunChange, RunEvent, RunState,
};
use pitstop::domain::{BudgetKey, PodKey};
use std::time::Duration;

const OP: OpId = OpId(7);
const NODE: &str = "cp-1";

fn run_id() -> RunId {
    RunId::from("reboot-cp-1-20261120T030731-9f3a")
}

/// A step's kind, description, command, checks and undo action.
type StepRow = (StepKind, &'static str, &'static str, &'static [&'static str], Option<&'static str>);

const STEPS: [StepRow; 16] = [
    (
        StepKind::Preflight,
        "run all checks before changing cp-1",
        "pitstop check",
        &["nodes-ready", "etcd-quorum", "etcd-settled"],
        None,
    ),
    (
        StepKind::Lock,
        "acquire the maintenance lock (Lease kube-system/pitstop) as anna@bastion-2",
        "kubectl -n kube-system create lease pitstop",
        &[],
        Some("release the lock"),
    ),
    (
        StepKind::Backup,
        "take an etcd snapshot from a member that is not on cp-1, verify it, and store it in ~/snapshots",
        "etcdctl snapshot save etcd-cp-2.db",
        &["etcd-quorum"],
        None,
    ),
    (
        StepKind::Predict,
        "predict for each pod of cp-1 whether it is evicted, stays or is blocked",
        "kubectl drain cp-1 --dry-run=server",
        &[],
        None,
    ),
    (
        StepKind::Cordon,
        "cordon cp-1 and record who cordoned it",
        "kubectl cordon cp-1",
        &[],
        Some("kubectl uncordon cp-1"),
    ),
    (
        StepKind::MoveLeader,
        "transfer etcd leadership from cp-1 if it is the leader",
        "etcdctl move-leader",
        &["etcd-quorum"],
        None,
    ),
    (
        StepKind::Drain,
        "evict 12 pods of cp-1, and wait for them to terminate",
        "kubectl drain cp-1 --ignore-daemonsets --timeout=30m",
        &["nodes-ready", "etcd-quorum"],
        None,
    ),
    (
        StepKind::Residual,
        "only DaemonSet and mirror pods are left on cp-1, and its volumes are detached",
        "kubectl get pods -A --field-selector spec.nodeName=cp-1",
        &[],
        None,
    ),
    (
        StepKind::Recheck,
        "rerun all checks before cp-1 reboots",
        "pitstop check",
        &["nodes-ready", "etcd-quorum", "etcd-settled"],
        None,
    ),
    (
        StepKind::Reboot,
        "reboot cp-1",
        "ssh cp-1 sudo -n /usr/bin/systemctl reboot",
        &["nodes-ready", "etcd-quorum", "etcd-settled", "backup-off-node"],
        None,
    ),
    (
        StepKind::Down,
        "wait up to 5m for cp-1 to go down or report a new boot ID",
        "ssh cp-1 cat /proc/sys/kernel/random/boot_id",
        &[],
        None,
    ),
    (
        StepKind::Back,
        "wait up to 15m for cp-1 to report a new boot ID and become Ready",
        "kubectl wait --for=condition=Ready node/cp-1",
        &[],
        None,
    ),
    (
        StepKind::Verify,
        "verify that all checks pass twice, 10s apart",
        "pitstop check",
        &["static-pods", "etcd-member"],
        None,
    ),
    (StepKind::Uncordon, "uncordon cp-1, if this run cordoned it", "kubectl uncordon cp-1", &[], None),
    (
        StepKind::Settle,
        "wait 30s, then check cp-1 and the control plane again",
        "sleep 30",
        &["nodes-ready"],
        None,
    ),
    (
        StepKind::Unlock,
        "release the maintenance lock",
        "kubectl -n kube-system delete lease pitstop",
        &[],
        None,
    ),
];

fn build_step(row: &StepRow) -> Step {
    let (kind, what, command, gates, undo) = row;
    let unchecked = match kind {
        StepKind::Backup => vec!["/etc/kubernetes/pki is not saved yet".to_owned()],
        StepKind::Residual => vec!["volumes that are mounted outside of Kubernetes".to_owned()],
        _ => Vec::new(),
    };

    Step {
        node: Some(NodeName::from(NODE)),
        gates: gates.iter().map(|gate| (*gate).into()).collect(),
        timeout: Duration::from_mins(30),
        may_skip: matches!(kind, StepKind::Predict | StepKind::MoveLeader | StepKind::Settle),
        undo: undo.map(str::to_owned),
        unchecked,
        ..Step::new(*kind, (*what).to_owned(), (*command).to_owned())
    }
}

/// Sends an event of the fixture run to the model.
pub fn emit(model: &mut Model, at: Stamp, change: RunChange) {
    send(model, Msg::Run(RunEvent { op: OP, run: run_id(), at, change }));
}

/// The duration in milliseconds and the outcome message of each step.
const STEP_RESULTS: [(u64, &str); 16] = [
    (1_840, "12 checks passed"),
    (38, "held by anna@bastion-2"),
    (74_210, "78.4 MiB from cp-2, verified: 700,212 revisions"),
    (310, "12 pods to evict, 9 stay, 2 wait for PDBs"),
    (120, "was schedulable before"),
    (640, "cp-2 is now the leader"),
    (221_000, "12 pods evicted"),
    (402, "9 DaemonSet and mirror pods left"),
    (1_210, "12 checks passed"),
    (890, "requested over SSH"),
    (9_300, "SSH closed"),
    (81_000, "boot ID changed, Ready"),
    (22_000, "passed twice"),
    (95, "schedulable again"),
    (30_000, "no unexpected changes"),
    (41, "released"),
];

/// Returns a passed check with the given name.
fn passed_gate(name: &str) -> Gate {
    let (requirement, evidence) = match name {
        "nodes-ready" => ("every other control-plane node is Ready", "cp-2 and cp-3 are Ready"),
        "etcd-quorum" => {
            ("etcd keeps its quorum without cp-1", "3 of 3 voters healthy; without cp-1 2 remain, 2 required")
        }
        "backup-off-node" => ("the snapshot is verified and off the node", "etcd-cp-2-0306.db, 1m40s old"),
        "static-pods" => ("the static pods of cp-1 are Running and Ready", "4 of 4"),
        "etcd-member" => ("the member on cp-1 has caught up", "3 entries behind"),
        _ => ("etcd has settled", "no alarms, no lagging members, one leader"),
    };
    Gate::new(name, requirement, Verdict::Passed, evidence, ago(6))
}

/// Starts the run and completes its first `done` steps, updating the cluster state to match.
pub fn after_steps(done: usize) -> Model {
    let mut model = loaded();
    let elapsed_ms: u64 = STEP_RESULTS[..done].iter().map(|(took, _)| took + 4_000).sum();
    let mut at = Stamp(NOW.0 - i64::try_from(elapsed_ms).unwrap() - 110_000);
    let steps = STEPS.iter().map(build_step).collect();
    let plan = Plan::new(Kind::Reboot, vec![NODE.into()], steps);
    emit(&mut model, at, RunChange::Planned { plan });

    for (index, (took_ms, message)) in STEP_RESULTS[..done].iter().enumerate() {
        at = at.plus(Duration::from_secs(4));
        send(&mut model, Msg::Tick(at));
        emit(&mut model, at, RunChange::StepStarted { step: index, attempt: 1 });
        for name in STEPS[index].3 {
            emit(&mut model, at, RunChange::GateRead { step: index, gate: passed_gate(name) });
        }
        at = at.plus(Duration::from_millis(*took_ms));
        send(&mut model, Msg::Tick(at));
        apply_step_effects(&mut model, STEPS[index].0);
        let outcome = Outcome::Done((*message).to_owned());
        emit(&mut model, at, RunChange::StepEnded { step: index, outcome, took_ms: *took_ms, caveat: None });
    }

    send(&mut model, Msg::Tick(NOW));
    model
}

/// Updates the cluster state to reflect a completed step.
fn apply_step_effects(model: &mut Model, kind: StepKind) {
    let cordon = CordonNote {
        run: Some(run_id()),
        holder: "anna@bastion-2".to_owned(),
        since: Some(model.now),
        reason: Some("reboot".to_owned()),
        prior_cordoned: Some(false),
    };

    let lease = LeaseRow {
        holder: "anna@bastion-2".to_owned(),
        run: Some(run_id()),
        step: None,
        node: Some(NODE.into()),
        since: Some(model.now),
        renewed: Some(ago(3)),
        lasts: Duration::from_secs(30),
        failure_note: None,
        observed: None,
    };

    let Some(row) = model.known.cluster.nodes.get(&NODE.into()).cloned() else { return };
    let observation = match kind {
        StepKind::Lock => Observation::Lock(Some(lease)),
        StepKind::Unlock => Observation::Lock(None),
        StepKind::Cordon => {
            Observation::Nodes(Delta::Upsert(NodeRow { cordoned: true, cordon: Some(cordon), ..row }))
        }
        StepKind::Back => {
            Observation::Nodes(Delta::Upsert(NodeRow { boot_id: "b7e0-41c2".to_owned(), ..row }))
        }
        StepKind::Uncordon => {
            Observation::Nodes(Delta::Upsert(NodeRow { cordoned: false, cordon: None, ..row }))
        }
        StepKind::Drain => {
            let evicted =
                model.known.cluster.pods().rows().values().filter(|pod| pod.node == Some(NODE.into()));
            Observation::Pods(evicted.cloned().map(|row| Delta::Remove(row.into())).collect())
        }
        StepKind::MoveLeader => {
            send(model, Msg::Etcd(FIRST_GENERATION, etcd_led_by(2)));
            return;
        }
        _ => return,
    };
    send(model, Msg::Observed(FIRST_GENERATION, observation));
}

fn set_state(model: &mut Model, state: RunState, automatic: bool) {
    emit(model, ago(12), RunChange::State { state, automatic });
}

/// Returns a run that has completed six steps and awaits confirmation of the drain.
pub fn waiting() -> Model {
    let mut model = after_steps(6);
    for name in STEPS[6].3 {
        emit(&mut model, ago(12), RunChange::GateRead { step: 6, gate: passed_gate(name) });
    }
    set_state(&mut model, RunState::Waiting, false);
    model
}

/// Returns a run that has completed nine steps and awaits confirmation of the reboot.
pub fn before_reboot() -> Model {
    let mut model = after_steps(9);
    for name in STEPS[9].3 {
        emit(&mut model, ago(12), RunChange::GateRead { step: 9, gate: passed_gate(name) });
    }
    set_state(&mut model, RunState::Waiting, false);
    model
}

/// Returns the twelve pods of the fixture's drain, five of which are gone.
fn drained_pods() -> Vec<PodProgress> {
    use EvictionStatus as S;

    let rows = [
        (1, "payments", "ledger", S::Blocked, "0 disruptions allowed (1/1 required)"),
        (5, "web", "cart", S::Waiting, "0 disruptions allowed (2/3 required)"),
        (1, "web", "front", S::Terminating, "terminating, grace period ends in 24s"),
        (1, "web", "search", S::Replacing, "replacement is starting on worker-3"),
        (4, "web", "docs", S::Done, "replacement is Ready on worker-3"),
    ];

    let pods = rows.into_iter().flat_map(|(count, namespace, app, status, reason)| {
        (1..=count).map(move |number| PodProgress {
            pod: PodKey {
                namespace: namespace.into(),
                name: format!("{app}-6d4cf56db6-x7k2{number}").into(),
                uid: "u".into(),
            },
            status,
            budget: (status <= S::Waiting)
                .then(|| BudgetKey { namespace: namespace.into(), name: app.into() }),
            reason: reason.to_owned(),
        })
    });
    pods.collect()
}

/// Returns a run whose drain is in progress, with two pods blocked by PDBs.
pub fn draining() -> Model {
    let mut model = after_steps(6);
    set_state(&mut model, RunState::Running, true);
    emit(&mut model, ago(102), RunChange::StepStarted { step: 6, attempt: 2 });
    for name in STEPS[6].3 {
        emit(&mut model, ago(12), RunChange::GateRead { step: 6, gate: passed_gate(name) });
    }

    let progress = Progress { is_host_up: false, host_log: None,
        text: "5 of 12 pods gone, 1 terminating, 6 waiting; 1 pod is stuck".to_owned(),
        done: Some(5),
        total: Some(12),
        moved: Some(6),
        deadline: Some(NOW.plus(Duration::from_secs(190))),
        items: vec![
            "payments/ledger-6d4cf56db6-x7k2p: blocked by PDB payments/ledger: 0 disruptions allowed (1 healthy, 1 required)"
                .to_owned(),
            "web/cart-6d4cf56db6-9sqlm: waiting for PDB web/cart (requires 3, has 3)".to_owned(),
            "web/front-5c9f4bd7c-2hxqp: terminating, grace period ends in 24s".to_owned(),
        ],
        ended: vec!["web/front-5c9f4bd7c-tt8lm: gone; front-5c9f4bd7c-qk4zz runs on worker-3, Ready".to_owned()],
        waits: Vec::new(),
        pods: drained_pods(),
    };
    emit(&mut model, ago(1), RunChange::Progressed { step: 6, progress });
    model
}

/// Returns a run that is waiting for the node to come back from its reboot.
pub fn rebooting() -> Model {
    let mut model = after_steps(11);
    set_state(&mut model, RunState::Running, false);
    emit(&mut model, ago(71), RunChange::StepStarted { step: 11, attempt: 1 });
    let progress = Progress {
        text: "boot ID has not changed yet; cp-1 is unreachable".to_owned(),
        deadline: Some(NOW.plus(Duration::from_secs(829))),
        ..Progress::default()
    };
    emit(&mut model, ago(1), RunChange::Progressed { step: 11, progress });
    model
}

/// Returns a run whose checks failed before the reboot.
pub fn failed() -> Model {
    let mut model = after_steps(8);
    set_state(&mut model, RunState::Running, false);
    emit(&mut model, ago(20), RunChange::StepStarted { step: 8, attempt: 1 });

    let gates = [
        Gate::new(
            "etcd-quorum",
            "etcd keeps its quorum without cp-1",
            Verdict::Failed,
            "2 of 3 voters healthy; without cp-1 1 remains, 2 required",
            ago(14),
        ),
        Gate::new(
            "etcd-settled",
            "etcd has settled",
            Verdict::Unknown,
            "cp-3 did not respond within 2s",
            ago(14),
        ),
        passed_gate("nodes-ready"),
    ];

    for gate in gates {
        emit(&mut model, ago(14), RunChange::GateRead { step: 8, gate });
    }

    let failure = Failure::new(FailureKind::Denied, "2 of 12 checks failed")
        .with_cause("etcd-quorum: without cp-1 1 voter remains, 2 required")
        .with_hint("recover cp-3, then retry");
    let ended =
        RunChange::StepEnded { step: 8, outcome: Outcome::Failed(failure), took_ms: 6_200, caveat: None };
    emit(&mut model, ago(13), ended);
    set_state(&mut model, RunState::Failed, false);
    model
}

/// Returns a run that failed before the reboot on a check that the user may override.
pub fn failed_overridable() -> Model {
    let mut model = after_steps(8);
    set_state(&mut model, RunState::Running, false);
    emit(&mut model, ago(20), RunChange::StepStarted { step: 8, attempt: 1 });

    let pods = Gate::new(
        "critical-pods",
        "system-critical pods are Ready",
        Verdict::Failed,
        "kube-system/metrics-server-7d9c is not Ready for 4m",
        ago(14),
    );
    emit(&mut model, ago(14), RunChange::GateRead { step: 8, gate: pods });

    let failure = Failure::new(FailureKind::Denied, "1 check failed: critical-pods");
    let ended =
        RunChange::StepEnded { step: 8, outcome: Outcome::Failed(failure), took_ms: 6_200, caveat: None };
    emit(&mut model, ago(13), ended);
    set_state(&mut model, RunState::Failed, false);
    model
}

/// Returns a run that drains two workers and is working on the second. No confirmation is pending.
pub fn draining_two_nodes() -> Model {
    let mut model = super::cluster::connected();
    let nodes: Vec<NodeName> = ["worker-1", "worker-3"].map(NodeName::from).to_vec();
    let step_for = |node: &NodeName, row: &StepRow| {
        let template = build_step(row);
        let for_node = |text: &str| text.replace(NODE, node.as_str());
        Step {
            node: Some(node.clone()),
            what: for_node(&template.what),
            command: for_node(&template.command),
            ..template
        }
    };

    let steps =
        nodes.iter().flat_map(|node| [step_for(node, &STEPS[4]), step_for(node, &STEPS[6])]).collect();
    let plan = Plan::new(Kind::Drain, nodes.clone(), steps);
    emit(&mut model, ago(60), RunChange::Planned { plan });

    for (index, message) in
        ["was schedulable before", "5 pods evicted", "was schedulable before"].iter().enumerate()
    {
        let started = 58 - 9 * i64::try_from(index).unwrap();
        let outcome = Outcome::Done((*message).to_owned());
        emit(&mut model, ago(started), RunChange::StepStarted { step: index, attempt: 1 });
        emit(
            &mut model,
            ago(started - 8),
            RunChange::StepEnded { step: index, outcome, took_ms: 8_000, caveat: None },
        );
    }

    emit(&mut model, ago(30), RunChange::StepStarted { step: 3, attempt: 1 });
    model
}

/// Returns a run that completed successfully.
pub fn finished() -> Model {
    let mut model = after_steps(16);
    emit(
        &mut model,
        ago(2),
        RunChange::Finished {
            state: RunState::Done,
            left: Vec::new(),
            open: Vec::new(),
            goal: None,
            outages: None,
        },
    );
    model
}

/// Returns a run that was aborted during the drain and awaits confirmation of its first undo step.
pub fn awaiting_undo() -> Model {
    let mut model = draining();
    emit(
        &mut model,
        ago(9),
        RunChange::StepEnded { step: 6, outcome: Outcome::Aborted, took_ms: 93_000, caveat: None },
    );
    let steps = [&STEPS[13], &STEPS[15]].map(build_step).to_vec();
    emit(&mut model, ago(8), RunChange::Undoing { steps });
    set_state(&mut model, RunState::Waiting, false);
    model
}

/// Returns a run that was aborted during the drain and has completed its two undo steps.
pub fn undone() -> Model {
    let mut model = draining();
    emit(
        &mut model,
        ago(9),
        RunChange::StepEnded { step: 6, outcome: Outcome::Aborted, took_ms: 93_000, caveat: None },
    );
    apply_step_effects(&mut model, StepKind::Uncordon);
    apply_step_effects(&mut model, StepKind::Unlock);

    let steps = [&STEPS[13], &STEPS[15]].map(build_step).to_vec();
    emit(&mut model, ago(8), RunChange::Undoing { steps });
    emit(&mut model, ago(8), RunChange::StepStarted { step: 16, attempt: 1 });

    let ended = Outcome::Done("schedulable again".to_owned());
    emit(&mut model, ago(7), RunChange::StepEnded { step: 16, outcome: ended, took_ms: 110, caveat: None });
    emit(&mut model, ago(7), RunChange::StepStarted { step: 17, attempt: 1 });
    let ended = Outcome::Done("released".to_owned());
    emit(&mut model, ago(6), RunChange::StepEnded { step: 17, outcome: ended, took_ms: 35, caveat: None });

    let leftovers = vec!["5 pods evicted from cp-1 do not move back".to_owned()];
    emit(
        &mut model,
        ago(6),
        RunChange::Finished {
            state: RunState::Aborted,
            left: leftovers,
            open: Vec::new(),
            goal: None,
            outages: None,
        },
    );
    model
}
