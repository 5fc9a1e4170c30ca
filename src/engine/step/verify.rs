//! Verifies a node after its return by running the checks until they pass twice.

use super::gates::{beside, is_there, look, open_gates, show_closed};
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::{Stamp, brief};
use crate::engine::gate::{
    Details, GateInput, GatePhase, ReadingPurpose, Steady, closed, lost_data, read_at,
};
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Timing;
use std::time::Duration;
use tokio::time::Instant;

/// Plans the verification step for `node`.
pub(in crate::engine) fn plan(node: &NodeName, is_master: bool, timing: &Timing) -> Step {
    Step {
        gates: read_at(GatePhase::Return, is_master),
        timeout: timing.verify + timing.verify_interval,
        unchecked: vec!["traffic through the node's own load balancer entry".to_owned()],
        ..Step::on(
            StepKind::Verify,
            node,
            format!("all gates pass twice, {} apart", brief(timing.verify_interval)),
            crate::cmd!("kubectl get pods -n kube-system --field-selector spec.nodeName={}", node),
        )
    }
}

/// Runs the checks until they pass twice in a row and the node has been Ready for long enough.
pub(super) async fn verify(job: &Job) -> StepEnding {
    let Timing { verify_interval: pause, poll, .. } = job.backends().settings.timing;
    let mut passed_since: Option<Instant> = None;
    let mut steady: Option<Box<Steady>> = None;
    let mut told: Option<String> = None;
    let mut details = Details::default();
    let mut timer = ReadyTimer::new(job.checkpoint().returned);
    loop {
        let checkpoint = Box::new(job.checkpoint());
        let purpose = ReadingPurpose::Return { checkpoint, steady: steady.clone(), beside: beside(job) };
        let began = Instant::now();
        let (scene, gates) = look(job, purpose, &mut details).await?;
        is_there(job, &scene)?;
        timer.observe(scene.target());
        if let Some(row) = scene.target() {
            super::node_check::same(job, row)?;
            if let Some(words) =
                super::node_check::meanwhile(job, row).filter(|words| told.as_ref() != Some(words))
            {
                job.warn(words.clone()).await;
                told = Some(words);
            }
        }
        let closed = closed(&gates);
        if closed.is_empty() {
            let unproven = unproven(job, &scene, began.saturating_duration_since(timer.since));
            match passed_since {
                Some(first) if first.elapsed() >= pause && unproven.is_none() => {
                    let mut words = open_gates(&gates, &format!(" twice, {} apart", brief(first.elapsed())));
                    if let Some(row) = scene.target()
                        && let Some(changed) = super::command::prove(job, row)?
                    {
                        words = format!("{words}; {changed}");
                    }
                    // The node counts as stable from here on, so earlier transitions no longer matter.
                    let since = scene.target().and_then(|row| row.ready_since);
                    job.save(|checkpoint| checkpoint.returned = since)?;
                    return Ok(match told {
                        None => Outcome::Done(words),
                        Some(meanwhile) => {
                            job.found(&GateId::NodeChanged, format!("{words}; {meanwhile}")).await
                        }
                    });
                }
                Some(_) => {}
                None => {
                    passed_since = Some(Instant::now());
                    steady = Some(Box::new(Steady::of(&scene)));
                }
            }
            let (rest, why) = unproven.unwrap_or_default();
            let rest = rest.saturating_sub(began.elapsed()).max(pause);
            job.say(format!("all gates passed once; the second check follows within {}{why}", brief(rest)));
            tokio::time::sleep(rest).await;
        } else {
            (passed_since, steady) = (None, None);
            show_closed(job, &closed);
            has_its_data(&scene)?;
            tokio::time::sleep(poll).await;
        }
    }
}

/// Measures how long a node has been Ready in its current boot. Uses the local monotonic clock, so clock skew has no effect.
struct ReadyTimer {
    since: Instant,
    boot_id: Option<String>,
    transition: Option<Stamp>,
}

impl ReadyTimer {
    /// Starts the timer. `transition` is the time of the Ready condition that an earlier step saw in the new boot.
    fn new(transition: Option<Stamp>) -> Self {
        Self { since: Instant::now(), boot_id: None, transition }
    }

    /// Restarts the timer if the node is not Ready, changed its Ready condition, or booted again.
    fn observe(&mut self, node: Option<&NodeRow>) {
        let Some(node) = node else { return };
        let has_booted = self.boot_id.replace(node.boot_id.clone()).is_some_and(|last| last != node.boot_id);
        let has_changed = std::mem::replace(&mut self.transition, node.ready_since) != node.ready_since;
        if has_booted || has_changed || !node.is_ready() {
            self.since = Instant::now();
        }
    }
}

/// Fails immediately if the etcd member came back without its data, since continuing would endanger the other members'
/// data.
fn has_its_data(scene: &GateInput) -> Result<(), Report> {
    let Some(signs) = lost_data(scene) else { return Ok(()) };
    Err(Report::new(FailureKind::Identity, signs).hint(
        "leave the node cordoned; remove the old member and add this one as a learner before anything else",
    ))
}

/// Returns how much longer the node must stay Ready, and why, or `None` if it has been Ready for long enough.
///
/// A flapping node can pass twice by chance. It must be Ready for three check intervals, or for twelve if it went
/// NotReady after its return or was unstable before the run.
fn unproven(job: &Job, scene: &GateInput, observed: Duration) -> Option<(Duration, String)> {
    let pause = job.backends().settings.timing.verify_interval;
    let (checkpoint, row) = (job.checkpoint(), scene.target()?);
    let has_gone = row.ready_since.zip(checkpoint.returned).is_some_and(|(since, returned)| since > returned);
    let (due, why) = match (has_gone, checkpoint.baseline.unsteady.contains(&row.name)) {
        (true, _) => (pause * 12, "it was not Ready again after its return"),
        (_, true) => (pause * 12, "it was unstable before"),
        _ => (pause * 3, "it is back only now"),
    };
    // A node that reboots quickly keeps the transition time of its Ready condition, so that time proves nothing then.
    let boot_before = checkpoint.boot_before.or(checkpoint.boot_at_start);
    let has_rebooted = boot_before.is_some_and(|before| before != row.boot_id);
    let reported = row.ready_since.filter(|_| !has_rebooted).map(|since| scene.clock.since(since));
    let lasts = observed.max(reported.unwrap_or_default());
    let left = due.checked_sub(lasts).filter(|left| !left.is_zero())?;
    Some((
        left,
        format!(": {} has been Ready for {}, and {} are needed: {why}", row.name, brief(lasts), brief(due)),
    ))
}
