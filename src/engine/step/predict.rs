//! The step that forecasts a drain before anything is changed.

use crate::domain::config::DrainOptions;
use crate::domain::drain::PodClass;
use crate::domain::forecast::{DrainVerdict, Expectation, Forecast, findings};
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Kind, SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::Roll;
use crate::domain::run::{Outcome, PodForecast, Progress, RunChange};
use crate::domain::text::count;
use crate::engine::forecast::{DrainForecast, counts, forecast, line, words};
use crate::engine::job::{Job, StepEnding};
use std::time::Duration;
use tokio::time::Instant;

/// Plans the drain forecast for `node`.
pub(in crate::engine) fn plan(node: &NodeName, drain: &DrainOptions) -> Step {
    Step {
        unchecked: vec!["room that preemption or an autoscaler would create".to_owned()],
        ..Step::on(
            StepKind::Predict,
            node,
            format!("predict for each pod of {node} whether it moves, stays or is blocked"),
            crate::cmd!("kubectl drain {} {} --dry-run=server; kubectl get pdb -A", node, *drain),
        )
    }
}

/// Plans the forecast for a whole roll.
pub(in crate::engine) fn plan_of_roll(nodes: &[NodeName], roll: &Roll, drain: &DrainOptions) -> Step {
    let all = roll.counted();
    Step {
        timeout: SHORT * 5,
        unchecked: vec!["what others change before a node's turn".to_owned()],
        ..Step::new(
            StepKind::Predict,
            format!("forecast the drains of {all} in their order, and how long the roll takes"),
            crate::cmd!("kubectl drain {} {} --dry-run=server; kubectl get pdb -A", ..nodes, *drain),
        )
    }
}

const NAMED: usize = 12;

/// How long a node run waits for PDBs to recover from the roll's other drains.
const PATIENCE: Duration = Duration::from_secs(45);

/// Forecasts whether each pod moves, stays or is blocked, and whether the drain will finish.
///
/// Fails if a pod cannot be moved with the given options. Everything else is handled by the policy for its finding.
pub(super) async fn predict(job: &Job) -> StepEnding {
    let node = job.node()?;
    job.say("reading nodes, pods and budgets");
    let cluster = &job.backends().cluster;
    let options = &job.shared.plan.drain;
    // The run's other nodes consume the same PDBs and are unschedulable too.
    let plan = &job.shared.plan;
    let is_drain = plan.kind == Kind::Drain && plan.nodes.contains(node);
    let targets = if is_drain { plan.nodes.as_slice() } else { std::slice::from_ref(node) };
    let end = Instant::now() + PATIENCE;
    let told = loop {
        let read = || forecast(cluster, targets, options);
        let mut told = job.patiently("reading nodes, pods and budgets", read).await?;
        told.nodes.retain(|one| one.node == *node);
        // Other nodes of the roll use up allowed disruptions only temporarily.
        let helps = match told.verdict() {
            DrainVerdict::Blocked { by } => by.iter().any(|block| block.helps.is_some()),
            _ => false,
        };
        let may_pass = plan.parent.is_some() && helps && Instant::now() < end;
        if !may_pass {
            break told;
        }
        job.say(format!(
            "{}; looking again, as other nodes of the roll were just emptied",
            told.verdict().words()
        ));
        tokio::time::sleep(job.backends().settings.timing.poll.max(Duration::from_secs(1))).await;
    };
    let pods: Vec<&Forecast> = told.nodes.iter().flat_map(|node| &node.pods).collect();
    for text in &told.notes {
        job.warn(text.clone()).await;
    }
    for pod in &pods {
        for why in &pod.warnings {
            job.warn(format!("{}: {why}", pod.pod)).await;
        }
    }
    let text = format!("{} on {node}", count(pods.len(), "pod"));
    job.progress(Progress { text, items: pods.iter().map(|pod| line(pod)).collect(), ..Progress::default() });
    let forecast = |pod: &&Forecast| PodForecast { pod: pod.pod.clone(), words: words(pod) };
    let pods = pods.iter().map(forecast).collect();
    job.shared.events.emit(RunChange::Forecast { step: job.index, pods }).await;
    super::aftermath::remember(job, node, told.cluster.pods().rows().values()).await?;
    judge(job, &told).await
}

/// Returns the step outcome, which is a warning unless every finding is accepted.
async fn judge(job: &Job, told: &DrainForecast) -> StepEnding {
    let pods: Vec<Forecast> = told.nodes.iter().flat_map(|node| node.pods.clone()).collect();
    refused(&pods)?;
    let mut parts = vec![format!("{} ({})", told.verdict().words(), counts(&pods))];
    if let DrainVerdict::Blocked { by } = &told.verdict() {
        let first = by.iter().find_map(|block| block.budget.as_ref());
        let way = told.alone().filter(|_| job.shared.plan.kind == Kind::Reboot);
        parts.extend(
            way.or_else(|| Some(format!("the ways out: {}", crate::cmd!("pitstop plan resolve {}", first?)))),
        );
        parts.extend(crate::domain::forecast::DrainBlock::lines(by));
    }
    let waits = pods.iter().filter(|pod| matches!(pod.expectation, Expectation::Waits { .. }));
    parts.extend(waits.map(line));
    let mut is_fine = true;
    for (name, evidence) in findings(&told.nodes) {
        is_fine &= job.accepts(&name, &evidence).await;
        if !matches!(name, GateId::DrainBlocked | GateId::DrainUnclear) {
            parts.push(evidence);
        }
    }
    let words = parts.join("; ");
    Ok(if is_fine { Outcome::Done(words) } else { Outcome::Warned(words) })
}

/// Fails if any pod cannot be moved with the current drain options.
pub(in crate::engine) fn refused(pods: &[Forecast]) -> Result<(), Report> {
    let refused: Vec<&Forecast> =
        pods.iter().filter(|pod| matches!(pod.class, PodClass::Refuse(_))).collect();
    if refused.is_empty() {
        return Ok(());
    }
    let words = format!("{} cannot be moved with these options", count(refused.len(), "pod"));
    let report = Report::new(FailureKind::Denied, words);
    let report = refused.iter().take(NAMED).fold(report, |report, pod| report.because(line(pod)));
    Err(report.hint("start again with the flags that are named, or move these pods yourself"))
}
