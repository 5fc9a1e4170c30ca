//! Plans the steps for resolving a blocking PodDisruptionBudget.

use crate::domain::config::DrainOptions;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Step, StepKind};
use crate::domain::remedy::{Remedy, Resolution};
use std::time::Duration;

const WAIT: Duration = Duration::from_mins(10);
/// Timeout for one round of a remedy. The remedy gives up after 13 minutes, leaving the rest for reverting its changes.
const REMEDY: Duration = Duration::from_mins(15);

/// Builds the steps that diagnose the PDB and apply the chosen remedy.
pub(super) fn steps(chosen: &Resolution, options: &DrainOptions) -> Vec<Step> {
    let budget = &chosen.budget;
    let node = chosen.targets.first().map(|target| target.node.clone());
    let diagnose = step(
        StepKind::Diagnose,
        node.as_ref(),
        format!("check why {budget} blocks, and whether {} is possible", chosen.remedy),
        crate::cmd!("pitstop plan resolve {}", budget),
        Duration::from_mins(2),
    );
    let rounds = u32::try_from(chosen.rounds()).unwrap_or(1);
    let timeout = if chosen.remedy == Remedy::Wait { WAIT } else { REMEDY * rounds };
    let what = format!("{} ({budget})", chosen.remedy.title());
    let command = crate::cmd!("pitstop run resolve {} --remedy {}", budget, chosen.remedy);
    let mut remedy = step(StepKind::Remedy, node.as_ref(), what, command, timeout);
    remedy.undo = chosen.remedy.borrows().then(|| "temporary changes are undone automatically".to_owned());
    let mut steps = vec![diagnose];
    match chosen.remedy {
        Remedy::SkipNode => steps.push(uncordon(node.as_ref())),
        Remedy::Wait | Remedy::SkipPod => steps.push(remedy),
        _ => {
            let mut after = step(
                StepKind::Aftermath,
                node.as_ref(),
                format!("wait until the pods of {budget} are Ready again"),
                crate::cmd!("kubectl -n {} get pdb {} -w", budget.namespace, budget.name),
                WAIT,
            );
            after.may_skip = true;
            let deletes = chosen.remedy == Remedy::DisableEviction;
            steps.extend([if deletes { drain(node.as_ref(), options) } else { remedy }, after]);
        }
    }
    steps
}

fn step(kind: StepKind, node: Option<&NodeName>, what: String, command: String, timeout: Duration) -> Step {
    Step { node: node.cloned(), timeout, ..Step::new(kind, what, command) }
}

fn uncordon(node: Option<&NodeName>) -> Step {
    let name = node.map_or("NODE", |node| node.as_str());
    step(
        StepKind::Uncordon,
        node,
        format!("make {name} schedulable again"),
        crate::cmd!("kubectl uncordon {}", name),
        Duration::from_mins(2),
    )
}

fn drain(node: Option<&NodeName>, options: &DrainOptions) -> Step {
    let name = node.map_or("NODE", |node| node.as_str());
    step(
        StepKind::Drain,
        node,
        format!("delete what is left on {name}, bypassing every budget, and wait until it is gone"),
        crate::cmd!("kubectl drain {} {}", name, *options),
        Duration::from_mins(30),
    )
}
