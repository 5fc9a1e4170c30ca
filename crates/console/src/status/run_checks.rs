//! The failing checks that only a run evaluates. The console gives no all-clear while a run waits for one.

use super::service::{colleagues_run, with_node_runs};
use crate::model::Model;
use pitstop_domain::health::assessment::{Problem, ProblemKind, Urgency};
use pitstop_domain::health::gate::STARTUP_GRACE;
use pitstop_domain::{Gate, GateId, Offender, OffenderKind, RunState, RunView, Verdict};

pub fn problems(model: &Model) -> impl Iterator<Item = Problem> {
    model.live_runs().chain(colleagues_run(model)).flat_map(|run| problems_of(model, run))
}

pub fn problems_of(model: &Model, run: &RunView) -> Vec<Problem> {
    let is_listed =
        |gate: &Gate| model.known.findings.iter().any(|finding| finding.gates.contains(&gate.name));

    let mut problems = Vec::new();
    for run in with_node_runs(run) {
        let Some(step) = run.current().and_then(|index| run.steps.get(index)) else { continue };
        let has_lasted = run.state == RunState::Failed || step.elapsed(model.now) >= STARTUP_GRACE;

        for gate in step
            .gates
            .iter()
            .filter(|gate| matches!(gate.verdict, Verdict::Failed | Verdict::Unknown) && !is_listed(gate))
        {
            // Other checks may only await a recovery, which is no reason for an alarm.
            let is_fault = gate.name == GateId::PodNetwork && gate.verdict == Verdict::Failed && has_lasted;
            let urgency = if is_fault { Urgency::Warning } else { Urgency::Pending };
            let age = pitstop_domain::base::time::format_rounded(model.now.since(gate.at));

            // A pod has Events and a log, which the problem's keys then open.
            let of_pod = gate.offenders.iter().find(|it| it.pod.is_some() || it.kind == OffenderKind::Pod);
            let mut details =
                Vec::from_iter(of_pod.and_then(|it| Some(format!("last Event: {}", it.event.as_ref()?))));
            details.push(format!("the {} checked {} {age} ago", run.operation_name(), gate.name));

            problems.push(Problem {
                details,
                offender: of_pod
                    .cloned()
                    .or_else(|| gate.offenders.iter().find_map(|it| agent_of(model, it))),
                next_steps: Vec::from_iter(gate.offenders.iter().find_map(|offender| offender.hint.clone())),
                ..Problem::new(ProblemKind::Other, urgency, gate.evidence.clone())
            });
        }
    }
    problems
}

/// Returns the pod of the node's agent that `offender` points to, whose log the problem's keys then open.
fn agent_of(model: &Model, offender: &Offender) -> Option<Offender> {
    let (node, agent) = (offender.node.as_ref()?, offender.agent.as_deref()?);
    let pod = model.known.cluster.pods().on_node(node).iter().find(|pod| pod.workload() == Some(agent))?;
    Some(
        Offender::new(OffenderKind::Pod, pod.key.name.as_str(), "")
            .in_namespace(&pod.key.namespace)
            .on_node(Some(node)),
    )
}
