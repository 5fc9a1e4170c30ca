//! Steps for migrating to another cluster.
//!
//! pitstop runs the checks that can be automated. The user performs and confirms the other steps, and each confirmation
//! is journaled.

use super::patch::log;
use crate::backend::local;
use crate::domain::guard::Request;
use crate::domain::plan::{Step, StepKind};
use crate::domain::probe::ProbeReading;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::shell::split;
use crate::engine::job::{Job, StepEnding};
use std::time::Duration;
use tokio::sync::mpsc;

/// Plans the migration from the context `from` to the one in `request`.
pub(in crate::engine) fn plan(from: &str, request: &Request) -> Vec<Step> {
    let to = request.to.as_deref().unwrap_or("NEW");
    let step =
        |kind, what: String, command: String| Step { may_skip: true, ..Step::new(kind, what, command) };
    let by_hand = |what, command: &str, undo: String| Step {
        undo: Some(undo),
        ..step(StepKind::ByHand, what, command.to_owned())
    };
    let nothing = || "nothing has changed for anybody yet".to_owned();
    let until = request.keep_until.map(|at| format!(" until {}", at.day())).unwrap_or_default();
    vec![
        step(
            StepKind::Inspect,
            format!("{to} is up: every node is Ready, and nothing hinders its maintenance"),
            crate::cmd!("pitstop check --context {}", to),
        ),
        step(
            StepKind::Inspect,
            format!("what runs on {from} runs on {to}: the same applications, images, budgets and classes"),
            crate::cmd!("pitstop compare --context {} --with {}", from, to),
        ),
        by_hand(
            format!("the data is on {to}, and nothing writes to that of {from} any more"),
            "# your own: volumes, databases, buckets",
            nothing(),
        ),
        step(
            StepKind::Measure,
            format!("the applications answer while the traffic still goes to {from}"),
            "# the probes of this run: --probe URL, or [[probe]]".to_owned(),
        ),
        by_hand(
            format!("the traffic goes to {to}"),
            "# your own: load balancer, or DNS with a short time to live set beforehand",
            format!("let the traffic go to {from} again"),
        ),
        step(
            StepKind::Measure,
            format!("the applications answer from {to} as they did from {from}"),
            "# the same probes, against how they were when this run began".to_owned(),
        ),
        by_hand(
            format!("nothing reaches {from} any more; it stays as the way back{until}"),
            &crate::cmd!("pitstop watch --context {} --probe URL", from),
            format!("let the traffic go to {from} again"),
        ),
        Step {
            typed: Some(from.to_owned()),
            not_before: request.keep_until,
            ..by_hand(
                format!("{from} is removed"),
                "# your own provisioner",
                format!("cannot be undone: {from} is gone"),
            )
        },
    ]
}

/// Records that the user has confirmed a manual step.
pub(super) async fn done(job: &Job) -> StepEnding {
    job.asks().await;
    Ok(Outcome::Done(format!("{}: by the word of {}", job.step.what, job.backends().settings.holder)))
}

const LONGEST: Duration = Duration::from_mins(10);

/// Runs the step's read-only pitstop command as a subprocess. Exit code 2 is reported as a warning.
pub(super) async fn inspect(job: &Job) -> StepEnding {
    let words = split(&job.step.command).map_err(|why| Report::new(FailureKind::Unexpected, why))?;
    let mut argv = job.backends().settings.service.program.clone();
    argv.extend(words.into_iter().skip(1));
    argv.extend(job.backends().probes.by_hand().into_iter().flat_map(|probe| ["--probe".to_owned(), probe]));
    let (tell, told) = mpsc::channel(64);
    let (status, (_, last)) = futures::join!(local::run(&argv, || LONGEST, tell), log(job, told));
    match status? {
        0 => Ok(Outcome::Done(format!("{}: {last}", job.step.what))),
        2 => Ok(Outcome::Warned(format!(
            "not so yet: {}; what was found stands in the log: {last}",
            job.step.what
        ))),
        status => Err(Report::new(
            FailureKind::Refused,
            format!("{} ended with exit code {status}", job.step.command),
        )
        .because(last)),
    }
}

/// How long the probes run before their results are evaluated.
const LONG_ENOUGH: Duration = Duration::from_secs(15);

/// Samples the application probes and warns if any has degraded.
pub(super) async fn measure(job: &Job) -> StepEnding {
    let probes = &job.backends().probes;
    if probes.is_idle() {
        return Ok(Outcome::needless("no probe is given (--probe URL): look at the applications yourself"));
    }
    job.say("asking the applications");
    tokio::time::sleep(LONG_ENOUGH).await;
    let readings = probes.readings();
    let words = readings.iter().map(ProbeReading::line).collect::<Vec<_>>().join("; ");
    let words = format!("{}: {words}", job.step.what);
    let is_worse = readings.iter().any(|reading| reading.verdict.is_worse());
    Ok(if is_worse { Outcome::Warned(words) } else { Outcome::Done(words) })
}
