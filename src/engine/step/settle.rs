//! Waits for the cluster to settle and then runs the final checks.

use super::gates::{beside, count_after, look, open_gates};
use crate::backend::clock::now;
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Step, StepKind};
use crate::domain::run::{Outcome, Progress};
use crate::domain::time::brief;
use crate::engine::gate::{Details, GateInput, ReadingPurpose, closed};
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Timing;
use std::time::Duration;
use tokio::time::Instant;

/// Plans the settle step for `node`.
pub(in crate::engine) fn plan(node: &NodeName, is_master: bool, timing: &Timing) -> Step {
    let quiet = timing.quiet(is_master);
    Step {
        timeout: quiet + timing.gates(),
        may_skip: true,
        ..Step::on(
            StepKind::Settle,
            node,
            format!("wait {}, then check {node} and the control plane again", brief(quiet)),
            crate::cmd!("kubectl get nodes; kubectl get pods -A"),
        )
    }
}

/// How long the final checks wait for transient failures to clear.
const PATIENCE: Duration = Duration::from_secs(20);

/// Waits for the settle period, then runs the final checks and recounts the components. Problems are reported as a
/// finding.
pub(super) async fn settle(job: &Job) -> StepEnding {
    debug_assert_eq!(job.step.kind, StepKind::Settle);
    rest(job).await;
    let (begun, mut details) = (Instant::now(), Details::default());
    let (scene, gates) = loop {
        let purpose = ReadingPurpose::Settle { checkpoint: Box::new(job.checkpoint()), beside: beside(job) };
        let (scene, gates) = look(job, purpose, &mut details).await?;
        if closed(&gates).is_empty() || begun.elapsed() >= PATIENCE {
            break (scene, gates);
        }
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    };
    let closed = closed(&gates);
    let node = job.node()?;
    let schedulable = placing(&scene);
    let counted = count_after(job).await;
    let mut words: Vec<String> =
        closed.iter().map(|gate| format!("{}: {}", gate.name, gate.evidence)).collect();
    match counted {
        Ok(components) if closed.is_empty() => {
            let passed = open_gates(&gates, "");
            return Ok(Outcome::Done(format!("{passed}; {components}; {node} is {schedulable}")));
        }
        Ok(_) => {}
        Err(why) => words.push(why),
    }
    Ok(job.found(&GateId::LastCheck, format!("{node} is {schedulable}, but {}", words.join("; "))).await)
}

/// Sleeps for the settle period, which can be changed while it runs.
async fn rest(job: &Job) {
    let began = Instant::now();
    let mut quiet = job.shared.settle.subscribe();
    loop {
        let span = *quiet.borrow_and_update();
        let text = format!("waiting {} before the last check", brief(span));
        let left = span.saturating_sub(began.elapsed());
        job.progress(Progress { text, deadline: Some(now().plus(left)), ..Progress::default() });
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(began + span) => return,
            Ok(()) = quiet.changed() => {}
        }
    }
}

fn placing(scene: &GateInput) -> String {
    scene.target().map_or_else(|| "in a state that could not be read".to_owned(), NodeRow::scheduling)
}
