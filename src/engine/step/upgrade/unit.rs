//! Runs a command on a host as a systemd unit and logs its output. The command starts only once, and a resumed run can
//! reattach to it.

use super::super::reboot::hosts;
use crate::backend::host::{Unit, unit_name};
use crate::domain::change::Change;
use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::secret::scrub;

use crate::domain::upgrade::{Task, errors, page};
use crate::engine::job::Job;

/// Maximum number of output lines included in a failure.
const MOST: usize = 5;

fn name(job: &Job, task: &str) -> String {
    unit_name(&job.shared.run, task)
}

/// Returns whether this run's unit for `task` exists on the host.
pub(super) async fn is_there(job: &Job, row: &NodeRow, task: &str) -> Result<bool, Report> {
    let (hosts, name) = (hosts(job)?, name(job, task));
    Ok(job.patiently("asking the host", || hosts.unit(row, &name)).await?.is_some())
}

/// Runs `task` as root until it exits. Reattaches if an earlier process of this run already started it.
pub(super) async fn run(job: &Job, row: &NodeRow, task: &Task) -> Result<(), Report> {
    run_after(job, row, task, &mut Vec::new()).await
}

/// Runs `task` until it exits and appends its lines to `output`. Lines already there, from earlier tasks, may help to
/// explain a failure.
pub(super) async fn run_after(
    job: &Job,
    row: &NodeRow,
    task: &Task,
    said: &mut Vec<String>,
) -> Result<(), Report> {
    let hosts = hosts(job)?;
    let name = name(job, task.name);
    let command = scrub(&task.argv.join(" "));
    let change = Change::Patch { node: row.name.clone(), command: command.clone() };
    let ask = || hosts.unit(row, &name);
    if job.patiently("asking the host", ask).await?.is_some() {
        let text = format!("{}: {} was begun before, and is followed to its end", row.name, task.name);
        job.note(text).await;
    } else {
        job.note(format!("on {}: {command}", row.name)).await;
        job.change(&change, hosts.begin_unit(row, &name, &task.argv, job.permit())).await?;
    }
    // In a step that covers several hosts, prefix each line with its host.
    let whose = if job.step.node.is_none() { format!("{}: ", row.name) } else { String::new() };
    let mut told = 0;
    loop {
        let unit = job.patiently("asking the host", ask).await?.ok_or_else(|| Unit::lost(row))?;
        let lines = job.patiently("reading what it says", || hosts.unit_lines(row, &unit)).await?;
        for line in lines.iter().skip(told) {
            job.note(format!("{whose}{line}")).await;
        }
        if let Some(last) = lines.get(told..).and_then(<[String]>::last) {
            job.say(format!("{whose}{last}"));
        }
        told = told.max(lines.len());
        if let Some(status) = unit.ended {
            job.patiently("clearing up", || hosts.forget_unit(row, &unit, &name)).await?;
            said.extend(lines);
            return judge(row, task, status, said);
        }
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
}

/// Converts an unexpected exit status into a failure with the relevant output lines and a hint.
fn judge(row: &NodeRow, task: &Task, status: i32, lines: &[String]) -> Result<(), Report> {
    if status == 0 || task.also_good.contains(&status) {
        return Ok(());
    }
    let is_script = task.argv.first().is_some_and(|word| word == "sh");
    let typed = task.argv[if is_script { 2 } else { 0 }..].join(" ");
    let program = match task.name {
        "images" => "pulling images".to_owned(),
        _ => typed.split_whitespace().take(3).collect::<Vec<_>>().join(" "),
    };
    let how = if status < 0 { "was killed".to_owned() } else { format!("ended with exit code {status}") };
    let known = page(lines);
    let cause = known.map(|(cause, ..)| format!("{cause}: ")).unwrap_or_default();
    let report = Report::new(FailureKind::Refused, format!("{cause}{program} {how} on {}", row.name));
    let mut told = errors(lines);
    // kubeadm's individual checks state the problem, whereas its last line only reports that there is one.
    if told.iter().any(|line| line.contains("[ERROR ")) {
        told.retain(|line| line.contains("[ERROR "));
    } else if told.is_empty() {
        told = lines.iter().map(String::as_str).collect();
    }
    let from = told.len().saturating_sub(MOST);
    let report =
        told[from..].iter().fold(report, |report, line| report.because(format!("it said: {}", line.trim())));
    Err(match known {
        Some((_, state, next)) => report.because(format!("{} {state}", row.name)).hint(next),
        None => report.because(format!("the state of {} is unknown", row.name)).hint(format!(
            "look at it there, then retry: {}",
            crate::cmd!("ssh {} sudo journalctl -e", row.name)
        )),
    })
}
