//! Summarizes what an in-cluster copy claims, for the user to read before confirming.

use super::RunSpec;
use crate::store::journal::{self, Record};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::roll::PauseRole;
use pitstop_domain::{
    DrainOptions, Kind, LockChoice, NodeName, Outcome, Plan, RunChange, RunCommand, RunState, StepState,
    StepView,
};

/// Lists the nodes, progress, options and accepted checks of an imported journal and of its unfinished node
/// runs.
pub(crate) fn describe(record: &Record, plan: &Plan, spec: &RunSpec) -> Vec<String> {
    let action = record.view.as_ref().map(|view| view.operation_name()).unwrap_or_default();
    let nodes = NodeName::list(&plan.nodes);
    let holder = &record.last_header().holder;
    let subject = [action, nodes].join(" ");
    let mut lines = vec![format!("from the in-cluster copy, last run by {holder}: {}", subject.trim_end())];
    lines.extend(labeled("options", options(plan, spec)));
    lines.extend(plan.accept.iter().map(|(gate, reason)| format!("accepted check: {gate} ({reason})")));
    lines.extend(progress(record));

    let address = record.checkpoint.lost.as_ref().and_then(|lost| lost.row.address.as_ref());
    lines.extend(address.map(|address| format!("address of the lost node: {address}")));

    let is_unfinished = |child: &Record| !matches!(child.state(), RunState::Done | RunState::Aborted);
    for child in journal::read_node_runs(record).into_iter().filter(is_unfinished) {
        let node = NodeName::list(&child.header.nodes);
        lines.extend(progress(&child).into_iter().map(|line| format!("{node}: {line}")));
    }
    lines.extend(labeled("components", spec.components.iter().map(|one| one.name.clone()).collect()));
    lines
}

fn labeled(label: &str, items: Vec<String>) -> Option<String> {
    (!items.is_empty()).then(|| format!("{label}: {}", items.join(", ")))
}

fn options(plan: &Plan, spec: &RunSpec) -> Vec<String> {
    let roll = plan.roll.as_ref().map(|roll| &roll.options);
    let flags = [
        (plan.drain != DrainOptions::default(), plan.drain.flags().trim_start().to_owned()),
        (plan.drain.parallel > 1, format!("--parallel {}", plan.drain.parallel)),
        (plan.outage, "--accept-outage".to_owned()),
        (plan.lock == LockChoice::Adopt, "--adopt-lock".to_owned()),
        (plan.lock == LockChoice::Without, "--unlocked".to_owned()),
        (spec.manual_reboot && plan.kind.rules().reboots, "manual reboot".to_owned()),
        (spec.skips_network_test && plan.kind.rules().reboots, "no network test".to_owned()),
        (roll.is_some_and(|roll| roll.keep_going), "--keep-going".to_owned()),
        (roll.is_some_and(|roll| !roll.canary), "no canary".to_owned()),
    ];

    let mut options: Vec<String> =
        flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    options.extend(roll.map(|roll| {
        let control_plane = format_duration(roll.interval(PauseRole::ControlPlane));
        let node = format_duration(roll.node_interval);
        format!("--max-unavailable {}, pauses of {control_plane} and {node}", roll.max_unavailable)
    }));
    options.extend(plan.next_boot.map(|device| format!("--next-boot {}", device.as_str())));
    options
}

fn progress(record: &Record) -> Vec<String> {
    let names = |is_listed: &dyn Fn(&StepView) -> bool| -> Vec<String> {
        let name = |view: &StepView| match view.step.node.as_ref().filter(|_| record.header.nodes.len() != 1)
        {
            Some(node) => format!("{} {node}", view.step.kind.label()),
            None => view.step.kind.label().to_owned(),
        };
        record.view.iter().flat_map(|view| &view.steps).filter(|view| is_listed(view)).map(name).collect()
    };

    let is_skipped = |view: &StepView| match (&view.step.not_applicable, &view.state) {
        // Only the applicability of these steps is not verified.
        (Some(_), _) => record.header.kind == Kind::Defrag,
        (None, state) => matches!(state, StepState::Ended(Outcome::Skipped(_), _)),
    };

    let decisions = record.events.iter().filter_map(|event| match &event.change {
        RunChange::Decided { command: RunCommand::Accept { gate, reason, .. }, by, .. } => {
            Some(format!("accepted check: {gate} ({reason}), by {by}"))
        }
        RunChange::Decided {
            command: RunCommand::Settle(pause) | RunCommand::Interval { quiet: pause, .. },
            by,
            ..
        } => Some(format!("pause changed to {} by {by}", format_duration(*pause))),
        _ => None,
    });

    let steps =
        [labeled("completed", names(&|view| view.state.is_done())), labeled("skipped", names(&is_skipped))];
    let accepted = record.checkpoint.accepted_on_resume.iter();
    let accepted = accepted.map(|(gate, reason)| format!("accepted check: {gate} ({reason})"));
    steps.into_iter().flatten().chain(decisions).chain(accepted).collect()
}
