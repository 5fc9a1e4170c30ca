//! Plans the steps for resolving a blocking PodDisruptionBudget.

use pitstop_domain::{DrainOptions, NodeName, Remedy, Resolution, Step, StepKind};
use std::time::Duration;

const WAIT_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for one round of a remedy. The remedy gives up after 13 minutes, leaving the rest for reverting its changes.
const REMEDY_TIMEOUT: Duration = Duration::from_mins(15);

/// Builds the steps that diagnose the PDB and apply the chosen remedy.
pub(super) fn steps(resolution: &Resolution, options: &DrainOptions) -> Vec<Step> {
    let budget = &resolution.budget;
    let node = resolution.targets.first().map(|target| target.node.clone());
    let diagnose = new_step(
        StepKind::Diagnose,
        node.as_ref(),
        format!("diagnose PDB {budget} and check that {} is possible", resolution.remedy),
        crate::cmd!("pitstop plan resolve {}", budget),
        Duration::from_mins(2),
    );
    let rounds = u32::try_from(resolution.rounds()).unwrap_or(1);
    let timeout = if resolution.remedy == Remedy::Wait { WAIT_TIMEOUT } else { REMEDY_TIMEOUT * rounds };
    let description = format!("{} ({budget})", resolution.remedy.title());
    let command = crate::cmd!("pitstop run resolve {} --remedy {}", budget, resolution.remedy);
    let mut remedy = new_step(StepKind::Remedy, node.as_ref(), description, command, timeout);
    remedy.undo = resolution
        .remedy
        .makes_temporary_change()
        .then(|| "temporary changes are reverted automatically".to_owned());
    let mut steps = vec![diagnose];
    match resolution.remedy {
        Remedy::SkipNode => steps.push(uncordon_step(node.as_ref())),
        Remedy::Wait | Remedy::SkipPod => steps.push(remedy),
        _ => {
            let mut recovery = new_step(
                StepKind::WorkloadRecovery,
                node.as_ref(),
                format!("wait for the pods of {budget} to become Ready"),
                crate::cmd!("kubectl -n {} get pdb {} -w", budget.namespace, budget.name),
                WAIT_TIMEOUT,
            );
            recovery.may_skip = true;
            let deletes = resolution.remedy == Remedy::DisableEviction;
            steps
                .extend([if deletes { forced_drain_step(node.as_ref(), options) } else { remedy }, recovery]);
        }
    }
    steps
}

fn new_step(
    kind: StepKind,
    node: Option<&NodeName>,
    description: String,
    command: String,
    timeout: Duration,
) -> Step {
    Step { node: node.cloned(), timeout, ..Step::new(kind, description, command) }
}

fn uncordon_step(node: Option<&NodeName>) -> Step {
    let name = node.map_or("NODE", |node| node.as_str());
    new_step(
        StepKind::Uncordon,
        node,
        format!("uncordon {name}"),
        crate::cmd!("kubectl uncordon {}", name),
        Duration::from_mins(2),
    )
}

fn forced_drain_step(node: Option<&NodeName>, options: &DrainOptions) -> Step {
    let name = node.map_or("NODE", |node| node.as_str());
    new_step(
        StepKind::Drain,
        node,
        format!("delete the remaining pods on {name}, bypassing all PDBs, and wait for them to terminate"),
        crate::cmd!("kubectl drain {} {}", name, *options),
        Duration::from_mins(30),
    )
}
