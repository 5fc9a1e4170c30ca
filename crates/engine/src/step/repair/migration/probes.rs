//! Probes both clusters of a migration.
//!
//! A `service://` probe goes through one cluster's API server, so it can measure the new cluster before that
//! has traffic. Any other probe reaches whichever cluster its address currently leads to.

use super::run_pitstop;
use crate::context::{RunContext, StepContext, StepResult};
use pitstop_domain::health::probe::compare::{evaluate_run, summarize_baseline};
use pitstop_domain::health::probe::{Digest, ProbeVerdict};
use pitstop_domain::{Failure, Outcome, Plan, ProbeSpec, StepKind};

const NO_PROBES: &str = "no probe configured (--probe URL); check the applications manually";

/// Returns whether the step at `index` follows the traffic switch, which precedes the last measurement.
fn is_after_switch(plan: &Plan, index: usize) -> bool {
    plan.steps.iter().rposition(|step| step.kind == StepKind::Measure).is_some_and(|last| index >= last)
}

/// Sends the run's `service://` probes through the new cluster if the step at `index` follows the traffic
/// switch.
pub(crate) async fn follow_traffic(run: &RunContext, index: usize) -> Result<(), Failure> {
    match run.plan.destination() {
        Some(context) if is_after_switch(&run.plan, index) => run.backends.probes.redirect(&context).await,
        _ => Ok(()),
    }
}

/// The comparison of one probe with its results on the old cluster.
struct ProbeComparison {
    verdict: ProbeVerdict,
    line: String,
}

impl ProbeComparison {
    fn new(spec: &ProbeSpec, [old, new]: [(&str, &Digest); 2]) -> Self {
        let (verdict, _) = evaluate_run(spec, old.1, new.1);
        let [old, new] = [old, new].map(|(label, digest)| match digest.total {
            0 => format!("{label} unknown (API server unreachable)"),
            _ => format!("{label} {}", summarize_baseline(digest)),
        });
        Self { verdict, line: format!("probe {}: {old} | {new} ({})", spec.name, verdict.label()) }
    }

    /// Returns whether there is no evidence that the application responds, although it did before.
    fn is_failing(&self) -> bool {
        matches!(self.verdict, ProbeVerdict::Failing | ProbeVerdict::Early)
    }
}

/// Measures every probe on the new cluster, and compares it with the old one.
async fn compare_clusters(
    ctx: &StepContext,
    to: &str,
    is_switched: bool,
) -> Result<Vec<ProbeComparison>, Failure> {
    let probes = &ctx.backends().probes;
    let from = ctx.settings().context.as_str();
    let target = probes.through(to).await?;
    // After the switch the old cluster may already be scaled down, so compare with the start of the run.
    let (current, new) = futures::join!(
        async { if is_switched { Vec::new() } else { probes.measure().await } },
        target.measure()
    );

    let baselines = probes.readings().into_iter().map(|reading| reading.baseline.unwrap_or_default());
    let compare = |(index, ((spec, baseline), new)): (usize, ((&ProbeSpec, Digest), &Digest))| {
        let sides = if spec.target.is_service() {
            [(from, current.get(index).unwrap_or(&baseline)), (to, new)]
        } else {
            [("at the start", &baseline), ("now, at the same address,", new)]
        };
        ProbeComparison::new(spec, sides)
    };
    Ok(probes.specs().zip(baselines).zip(&new).enumerate().map(compare).collect())
}

/// Compares the probes of both clusters. After the traffic switch, also checks the new cluster again.
///
/// Fails if a probe that worked on the old cluster does not work on the new one.
pub(crate) async fn measure_probes(ctx: &StepContext) -> StepResult {
    let plan = &ctx.shared.plan;
    let from = &ctx.settings().context;
    let to = plan.destination().ok_or_else(|| failure!(Unexpected, "this plan has no destination"))?;
    let is_switched = is_after_switch(plan, ctx.index);
    follow_traffic(&ctx.shared, ctx.index).await?;
    ctx.set_status("probing applications");

    let comparisons = compare_clusters(ctx, &to, is_switched).await?;
    let mut lines: Vec<String> = comparisons.iter().map(|comparison| comparison.line.clone()).collect();
    if comparisons.iter().any(ProbeComparison::is_failing) {
        let failure = if is_switched {
            failure!(Denied, "the applications do not respond on {to} as they did on {from}")
                .with_hint(format!("switch traffic back to {from}, or fix {to} and retry"))
        } else {
            failure!(Denied, "the applications are not ready for traffic on {to}")
                .with_hint("fix them and retry before you switch traffic")
        };
        return Err(failure.with_causes(lines));
    }

    let mut is_healthy = comparisons.iter().all(|comparison| comparison.verdict == ProbeVerdict::AsBaseline);
    let check =
        if is_switched { plan.steps.iter().find(|step| step.kind == StepKind::Inspect) } else { None };
    match (check, lines.is_empty()) {
        (None, true) => return Ok(Outcome::not_needed(NO_PROBES)),
        (Some(_), true) => lines.push(NO_PROBES.to_owned()),
        (None, false) if !ctx.backends().probes.specs().any(|spec| spec.target.is_service()) => {
            lines.push(format!("{to} was not probed, because that needs a service:// probe"));
        }
        _ => {}
    }

    if let Some(check) = check {
        let (has_passed, last_line) = run_pitstop(ctx, &check.command).await?;
        is_healthy &= has_passed;
        lines.push(format!("check of {to}: {last_line}"));
    }

    let message = lines.join("; ");
    Ok(if is_healthy { Outcome::Done(message) } else { Outcome::Warned(message) })
}
