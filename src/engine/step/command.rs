//! Runs a roll's user-defined command locally for one node, instead of rebooting the node.

use super::patch::log;
use crate::backend::clock::now;
use crate::backend::local;
use crate::domain::change::Change;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Plan, SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::{RollAction, RollPosition};
use crate::domain::rolling_update::Identity;
use crate::domain::run::Outcome;
use crate::domain::secret::scrub;
use crate::domain::shell;
use crate::domain::time::brief;
use crate::engine::checkpoint::Checkpoint;
use crate::engine::facts::PlanInput;
use crate::engine::job::{Job, StepEnding};
use crate::engine::service::Patch;
use crate::engine::settings::Backends;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Plans the step that runs the command `name` for `node`.
pub(in crate::engine) fn plan(
    node: &NodeName,
    name: &str,
    place: Option<&RollPosition>,
    facts: &PlanInput,
) -> Step {
    let settings = &facts.settings;
    let command = settings.service.commands.get(name);
    let argv = command.map(|command| facts.typed(&placed(&command.argv, place), node)).unwrap_or_default();
    let limit = command.map_or(SHORT, |command| command.limit);
    Step {
        timeout: limit * 2 + settings.timing.ready + SHORT + CHECK,
        undo: Some("cannot be undone: what the command did stays".to_owned()),
        unchecked: vec!["whether the command may run twice; a retry runs it again".to_owned()],
        ..Step::on(
            StepKind::Command,
            node,
            format!(
                "run the command {name} for {node} on this machine, within {}; then {node} is Ready",
                brief(limit)
            ),
            argv,
        )
    }
}

const NOTHING: &str = "nothing visible changed: the same Node object, boot, kubelet, kernel and OS image";

/// Runs the command, waits for the node to be Ready and then runs the command's check, if it has one.
pub(super) async fn run(job: &Job) -> StepEnding {
    let node = job.node()?;
    let Some((name, command)) = chosen(job) else {
        return Err(Report::new(FailureKind::Local, "the command of this roll is not configured any more")
            .hint("see [cluster.X.command.NAME] in the configuration"));
    };
    deny_unknown_end(job, &format!("the command {name}"))?;
    super::recheck::still_open(job).await?;
    super::node_check::look(job).await?;
    let row = job.patiently("reading the node", || job.backends().cluster.node(node)).await?;
    let place = job.shared.plan.roll.as_ref().and_then(|roll| roll.place.as_ref());
    let fill = |argv: &[String]| local::fill(&placed(argv, place), node.as_str(), row.address.as_deref());
    // Rerun the guard, whose result may have changed during the drain.
    guard(job.backends(), &job.shared.plan, |_| row.address.clone()).await?;
    let argv = fill(&command.argv)?;
    let check = job.backends().settings.service.checks.get(&name).map(|check| fill(check)).transpose()?;
    let change = Change::Command { node: node.clone(), name: name.clone() };
    job.permit().check(&change)?;
    // Keep the node state from before the first attempt as the baseline for retries.
    job.save(|checkpoint| {
        checkpoint.node.get_or_insert(row);
    })?;
    let began = Instant::now();
    let keep = |checkpoint: &mut Checkpoint, _| checkpoint.serviced = Some(name.clone());
    let status = run_once(job, &change, &argv, command.limit, keep).await?;
    if status != 0 {
        return Err(Report::new(FailureKind::Refused, format!("{name} ended with exit code {status}"))
            .hint("its output is in the log; a retry runs it again"));
    }
    let took = brief(began.elapsed());
    let row = ready(job).await?;
    let changed = prove(job, &row)?.unwrap_or_default();
    if let Some(argv) = check {
        nothing_is_left(job, &name, &argv).await?;
    }
    Ok(Outcome::Done(format!("{name} ended well after {took}; {node} is Ready; {changed}")))
}

const CHECK: Duration = Duration::from_mins(5);

/// Runs the guard program that must exit 0 before a roll's command may run.
///
/// It runs for the node of a node run, or for the first node of each role in a whole roll. Returns its output, or
/// `None` if no guard is configured.
pub async fn guard(
    backends: &Backends,
    plan: &Plan,
    address: impl Fn(&NodeName) -> Option<String>,
) -> Result<Option<String>, Report> {
    let Some(roll) = &plan.roll else { return Ok(None) };
    let RollAction::Command(name) = &roll.options.action else { return Ok(None) };
    let service = &backends.settings.service;
    let (Some(guard), Some(command)) = (service.guards.get(name), service.commands.get(name)) else {
        return Ok(None);
    };
    let mut said = BTreeMap::new();
    for node in &plan.nodes {
        let place = roll.place_of(node);
        if place.as_ref().is_some_and(|place| !place.is_first) {
            continue;
        }
        let argv = placed(guard, place.as_ref().or(roll.place.as_ref()));
        let argv = local::fill(&argv, node.as_str(), address(node).as_deref())?;
        if said.contains_key(&argv) {
            continue;
        }
        let (status, lines) = local::ask(&argv, command.limit).await?;
        let (asked, lines) = (scrub(&shell::line(&argv)), lines.join(" | "));
        if status != 0 {
            let words = format!("{name} must not run for {node}: {asked} ended with exit code {status}");
            return Err(Report::new(FailureKind::Denied, words)
                .because(lines)
                .hint(format!("it has to end with 0 first: see [cluster.X.command.{name}] before")));
        }
        let words = format!("{asked} ended with 0{}{lines}", if lines.is_empty() { "" } else { ": " });
        said.insert(argv, words);
    }
    Ok(Some(said.into_values().collect::<Vec<_>>().join("; ")))
}

/// Runs the command's read-only check, which must confirm that nothing is left to change. Its output goes to the log.
async fn nothing_is_left(job: &Job, name: &str, argv: &[String]) -> Result<(), Report> {
    let (tell, told) = mpsc::channel(64);
    let (status, (_, last)) = futures::join!(local::run(argv, || CHECK, tell), log(job, told));
    match status? {
        0 => Ok(()),
        status => Err(Report::new(
            FailureKind::Refused,
            format!("{name} ended well, and its check with exit code {status}: {last}"),
        )
        .hint("it would change more: its output is in the log; a retry runs the command again")),
    }
}

/// Substitutes the placeholders for the node's position in the roll.
fn placed(argv: &[String], place: Option<&RollPosition>) -> Vec<String> {
    place.map_or_else(|| argv.to_vec(), |place| place.fill(argv))
}

/// Fails once if an earlier process exited while running a command for the node, because only the user can determine
/// the result.
pub(super) fn deny_unknown_end(job: &Job, what: &str) -> Result<(), Report> {
    let Some(at) = job.checkpoint().command_started else { return Ok(()) };
    job.save(|checkpoint| {
        checkpoint.command_started = None;
        checkpoint.lost.iter_mut().for_each(|lost| lost.is_asked = true);
    })?;
    let words = format!(
        "{what} was started for {} {} ago by a process that ended; its result is unknown",
        job.node()?,
        brief(now().since(at))
    );
    Err(Report::new(FailureKind::Unexpected, words)
        .hint("look whether it still runs, and what it has done; then skip this step (K), or retry, which runs it again"))
}

/// Runs a local program as a journaled change, logs its output and returns its exit status.
///
/// The checkpoint update made by `on_exit` is saved together with the program's completion, so a crash cannot record
/// one without the other.
pub(super) async fn run_once(
    job: &Job,
    change: &Change,
    argv: &[String],
    limit: Duration,
    keep: impl FnOnce(&mut Checkpoint, i32),
) -> Result<i32, Report> {
    job.begin_irreversible(change, |checkpoint| checkpoint.command_started = Some(now())).await?;
    let (tell, told) = mpsc::channel(64);
    let (answer, _) = futures::join!(local::run(argv, || limit + job.extra(), tell), log(job, told));
    job.answered(change, &answer);
    match &answer {
        Ok(status) => job.save(|checkpoint| {
            checkpoint.command_started = None;
            keep(checkpoint, *status);
        })?,
        // A program that could not be started has changed nothing.
        Err(error) if error.kind == FailureKind::Local => {
            job.save(|checkpoint| checkpoint.command_started = None)?;
        }
        Err(_) => {}
    }
    Ok(answer?)
}

/// Records and returns how the node differs from before the command. Returns `None` if no command has run for it.
///
/// Called again after the post-return checks pass, because a machine may go down only after the command exits.
pub(super) fn prove(job: &Job, row: &NodeRow) -> Result<Option<String>, Report> {
    let checkpoint = job.checkpoint();
    let (Some(_), Some(before)) = (&checkpoint.serviced, &checkpoint.node) else { return Ok(None) };
    let words = match Identity::of(before).words(&Identity::of(row)) {
        words if words.is_empty() => NOTHING.to_owned(),
        words => format!("changed: {words}"),
    };
    if checkpoint.changed.as_ref() != Some(&words) {
        job.save(|checkpoint| checkpoint.changed = Some(words.clone()))?;
    }
    Ok(Some(words))
}

fn chosen(job: &Job) -> Option<(String, Patch)> {
    let RollAction::Command(name) = &job.shared.plan.roll.as_ref()?.options.action else { return None };
    let command = job.backends().settings.service.commands.get(name)?;
    Some((name.clone(), command.clone()))
}

async fn ready(job: &Job) -> Result<NodeRow, Report> {
    let node = job.node()?;
    let timing = &job.backends().settings.timing;
    let end = Instant::now() + timing.ready;
    loop {
        let text = match job.backends().cluster.node(node).await {
            Ok(row) if row.is_ready() => return adopt(job, &row).map(|()| row),
            Ok(_) => format!("{node} is not Ready yet"),
            Err(error) => format!("{node} cannot be read: {error}"),
        };
        if Instant::now() >= end {
            let words = format!("{node} is not Ready {} after the command", brief(timing.ready));
            return Err(Report::new(FailureKind::Timeout, words).because(text));
        }
        job.say(text);
        tokio::time::sleep(timing.poll).await;
    }
}

/// Records the node's new UID if the command recreated it. That is expected, and the new object has none of this run's
/// annotations.
fn adopt(job: &Job, row: &NodeRow) -> Result<(), Report> {
    if job.checkpoint().node_uid.as_ref() == Some(&row.uid) {
        return Ok(());
    }
    job.save(|checkpoint| checkpoint.node_uid = Some(row.uid.clone()))
}
