//! Plans the steps for resolving a blocking PodDisruptionBudget.

use crate::step::checks::workload_recovery::step_timeout;
use crate::step::drain::pod_wait;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{DrainOptions, Remedy, Resolution, Step, StepKind, cmd};
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for one round of a remedy. The remedy gives up after 13 minutes, leaving the rest for reverting
/// its changes.
const REMEDY_TIMEOUT: Duration = Duration::from_mins(15);

/// Builds the steps that diagnose the PDB and apply the chosen remedy.
pub(super) fn steps(resolution: &Resolution, options: &DrainOptions) -> Vec<Step> {
    let budget = &resolution.budget;
    let remedy = resolution.remedy;
    let node = resolution.targets.first().map(|target| &target.node);
    let name = node.map_or("NODE", |node| node.as_str());
    let step = |kind, what: String, command: String, timeout| Step {
        node: node.cloned(),
        timeout,
        ..Step::new(kind, what, command)
    };

    let what = format!("diagnose PDB {budget} and check that {remedy} is possible");
    let diagnose = step(StepKind::Diagnose, what, cmd!("pitstop plan resolve {}", budget), SHORT_TIMEOUT);
    let apply = match remedy {
        Remedy::SkipNode => {
            let command = cmd!("kubectl uncordon {}", name);
            step(StepKind::Uncordon, format!("uncordon {name}"), command, SHORT_TIMEOUT)
        }
        Remedy::DisableEviction => {
            let what = format!(
                "delete the remaining pods on {name}, bypassing all PDBs, and wait for them to terminate"
            );
            step(StepKind::Drain, what, cmd!("kubectl drain {} {}", name, *options), Duration::from_mins(30))
        }
        _ => {
            let rounds = u32::try_from(resolution.rounds()).unwrap_or(1);
            let timeout = if remedy == Remedy::Wait { WAIT_TIMEOUT } else { REMEDY_TIMEOUT * rounds };
            let mut command = cmd!("pitstop resolve {} --remedy {}", budget, remedy);
            let mut title = remedy.title();
            if !resolution.pending.is_empty() {
                command += " --ahead";
                title = "scale up until the rolling update has passed its pods";
            }
            let undo = remedy
                .makes_temporary_change()
                .then(|| "temporary changes are reverted automatically".to_owned());
            Step { undo, ..step(StepKind::Remedy, format!("{title} ({budget})"), command, timeout) }
        }
    };

    if matches!(remedy, Remedy::SkipNode | Remedy::Wait | Remedy::SkipPod) {
        return vec![diagnose, apply];
    }

    let what = format!("wait for the pods of {budget} to become Ready");
    let command = pitstop_domain::remedy::kubectl::wait_for_disruption(budget);
    let recovery = Step { may_skip: true, ..step(StepKind::WorkloadRecovery, what, command, step_timeout()) };

    let mut steps = vec![diagnose];
    if let (Remedy::DisableEviction, Some(node)) = (remedy, node) {
        steps.extend(pod_wait::plan(std::slice::from_ref(node), options));
    }
    steps.extend([apply, recovery]);
    steps
}
