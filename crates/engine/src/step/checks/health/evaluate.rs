//! Evaluates each health check once. `check`, `plan`, the confirmation dialog and the run share this code.

use crate::setup::health_options::{Bounds, HealthCheck};
use crate::setup::overrides::Overrides;
use crate::setup::settings::Backends;
use futures::{FutureExt, StreamExt};
use pitstop_backend::clock::now;
use pitstop_backend::local;
use pitstop_backend::monitoring::{Alert, Coverage, Labels, Sample};
use pitstop_domain::base::shell;
use pitstop_domain::base::text::{abbreviate, join, pluralize, sanitize};
use pitstop_domain::{
    ClusterState, Failure, FailureKind, Gate, GateId, NodeName, NodeRow, Offender, Plan, StepKind, Verdict,
};
use std::collections::BTreeMap;

/// A check that refers to `{node}` is evaluated for at most this many nodes at once.
const MAX_TARGETS: usize = 100;
const CONCURRENCY: usize = 8;
const MAX_LISTED: usize = 3;
const MAX_ALERT_NAMES: usize = 20;
const MAX_OUTPUT_CHARS: usize = 300;

/// A node that a check or hook runs for.
#[derive(Clone)]
pub(super) struct Target {
    pub node: NodeName,
    pub address: Option<String>,
}

impl From<&NodeRow> for Target {
    fn from(row: &NodeRow) -> Self {
        Self { node: row.name.clone(), address: row.address.clone() }
    }
}

/// The result of one check.
pub(super) struct Reading {
    pub gate: Gate,
    /// The kind of error that made the result unknown.
    pub error: Option<FailureKind>,
}

/// `Ok` holds the evidence of a pass, and `Err` the problem, phrased to follow the name of the check.
type Observation = Result<String, String>;

impl Reading {
    fn new(id: &GateId, result: Result<Gate, Failure>) -> Self {
        match result {
            Ok(gate) => Self { gate, error: None },
            Err(failure) => {
                let evidence = format!("{id} is unknown: {}", failure.to_line());
                Self { gate: id.gate(Verdict::Unknown, evidence, now()), error: Some(failure.kind) }
            }
        }
    }
}

/// Evaluates `checks` for `targets`, and the alerts if any are configured to block.
pub(super) async fn read(backends: &Backends, checks: &[HealthCheck], targets: &[Target]) -> Vec<Reading> {
    let mut all = Vec::new();
    for check in checks {
        all.push(read_check(backends, check, targets).map(|gate| Reading::new(&check.id(), gate)).boxed());
    }
    let (mut readings, alerts) =
        futures::join!(futures::future::join_all(all), read_alerts(backends, Coverage::AllReplicas).boxed());
    readings.extend(alerts);
    readings
}

/// Evaluates all configured checks for `pitstop check`.
pub async fn check_cluster(backends: &Backends, cluster: &ClusterState) -> Vec<Gate> {
    let targets: Vec<Target> = cluster.nodes.values().map(Target::from).collect();
    let readings = read(backends, &backends.settings.service.health.checks, &targets).await;
    readings.into_iter().map(|reading| reading.gate).collect()
}

/// Evaluates only the alerts. Returns `None` if none are configured to block.
pub async fn check_alerts(backends: &Backends) -> Option<Gate> {
    read_alerts(backends, Coverage::AllReplicas).await.map(|reading| reading.gate)
}

/// Like [`check_alerts`], but reads from any one replica. The result is only for display.
pub async fn sample_alerts(backends: &Backends) -> Option<Gate> {
    read_alerts(backends, Coverage::AnyReplica).await.map(|reading| reading.gate)
}

/// Evaluates the checks that `plan` waits for before it changes anything. Also describes those that do not
/// pass.
pub(crate) async fn preview(
    backends: &Backends,
    plan: &Plan,
    cluster: &ClusterState,
    accepted: &Overrides,
) -> (Vec<Gate>, Vec<Failure>) {
    let rows = || plan.nodes.iter().filter_map(|node| cluster.nodes.get(node));
    let targets: Vec<Target> = rows().map(Target::from).collect();
    let is_down = rows().next().is_some_and(|row| !row.is_ready());
    let readings = read(backends, &backends.settings.service.health.checks, &targets).await;
    let apply = |reading: Reading| apply_overrides(reading.gate, accepted, StepKind::Health, is_down);
    let gates: Vec<Gate> = readings.into_iter().map(apply).collect();

    let describe = |gate: &Gate| {
        let hint = if is_down {
            format!("if the node that is down is the cause, add {}", accept_flag(&GateId::AlreadyDisrupted))
        } else {
            format!("to continue without waiting for it, add {}", accept_flag(&gate.name))
        };
        Failure::new(FailureKind::Denied, gate.evidence.clone()).with_hint(hint)
    };
    let stops = gates.iter().filter(|gate| !gate.verdict.allows_progress()).map(describe).collect();
    (gates, stops)
}

/// Returns the flag that accepts a check.
pub(super) fn accept_flag(name: &GateId) -> String {
    format!("--accept {}=\"REASON\"", shell::quote(name))
}

/// Accepts `gate` if it was overridden by its own name or by a name that includes it.
pub(super) fn apply_overrides(gate: Gate, accepted: &Overrides, kind: StepKind, is_disrupted: bool) -> Gate {
    let name = gate.name.clone();
    let groups = [Some(name.general()), is_disrupted.then_some(GateId::AlreadyDisrupted)];
    let apply = |gate: Gate, name: GateId| accepted.apply(Gate { name, ..gate }, kind);
    Gate { name, ..groups.into_iter().flatten().fold(accepted.apply(gate, kind), apply) }
}

async fn read_check(backends: &Backends, check: &HealthCheck, targets: &[Target]) -> Result<Gate, Failure> {
    let is_per_node = ["node", "address"].iter().any(|name| shell::placeholder::is_used(&check.args, name));
    let used = &targets[..targets.len().min(if is_per_node { MAX_TARGETS } else { 1 })];
    let results: Vec<_> = if let Some(bounds) = check.bounds {
        run_queries(backends, check, bounds, used).boxed().await?
    } else {
        let attempts: Vec<_> =
            used.iter().map(|target| run_command(backends, check, target).boxed()).collect();
        futures::stream::iter(attempts).buffered(CONCURRENCY).collect().boxed().await
    };

    let mut problems = Vec::new();
    let mut evidence = None;
    let mut unknown = None;
    for (target, result) in used.iter().zip(results) {
        match result {
            Ok(Ok(text)) => evidence = Some(text),
            Ok(Err(problem)) if is_per_node => problems.push(format!("for {} {problem}", target.node)),
            Ok(Err(problem)) => problems.push(problem),
            Err(failure) => unknown = unknown.or(Some(failure)),
        }
    }

    let id = check.id();
    if !problems.is_empty() {
        let offender = Offender::new("Check", id.as_str(), abbreviate(problems, MAX_LISTED));
        return Ok(id.failed(vec![offender], now()));
    }

    let evidence = match (unknown, evidence) {
        (Some(failure), _) => return Err(failure),
        (None, None) => bail!(NotFound, "there is no node to run it for"),
        _ if used.len() > 1 => format!("passed for {} of {} nodes", used.len(), targets.len()),
        (None, Some(evidence)) => evidence,
    };
    Ok(id.gate(Verdict::Passed, evidence, now()))
}

async fn run_command(
    backends: &Backends,
    check: &HealthCheck,
    target: &Target,
) -> Result<Observation, Failure> {
    let command = backends.command(&check.args, &target.node, target.address.as_deref())?;
    let (status, lines) = local::run_check(&command, check.command_timeout).await?;
    let output = crate::context::output::excerpt(&lines, "; ");
    let result = format!("exited {status}{}{output}", if output.is_empty() { "" } else { ": " });
    match status {
        0 => Ok(Ok(result)),
        // A shell and `env` use these codes for a program that cannot be executed.
        126 | 127 => {
            Err(failure!(Local, "the command {result}").with_hint("install it, or correct the command"))
        }
        _ => Ok(Err(result)),
    }
}

/// Returns one result for each target.
async fn run_queries(
    backends: &Backends,
    check: &HealthCheck,
    bounds: Bounds,
    targets: &[Target],
) -> Result<Vec<Result<Observation, Failure>>, Failure> {
    let Some(prometheus) = backends.settings.service.health.monitoring.prometheus(&backends.cluster) else {
        return Err(failure!(Local, "no Prometheus is configured")
            .with_hint("set prometheus in [cluster.CONTEXT.monitoring]"));
    };
    let mut queries = Vec::new();
    for target in targets {
        queries.push(backends.subject(&target.node, target.address.as_deref()).fill(&check.args)?.concat());
    }
    let results = prometheus.query(&queries, |samples| matches!(judge(samples, bounds), Ok(Ok(_)))).await?;
    Ok(results.into_iter().map(|samples| judge(&samples?, bounds)).collect())
}

fn judge(samples: &[Sample], bounds: Bounds) -> Result<Observation, Failure> {
    let outside = samples.iter().filter(|sample| bounds.excludes(sample.value));
    let outside: Vec<String> =
        outside.map(|sample| format!("{}{}", sample.value, format_labels(&sample.labels))).collect();
    match samples {
        _ if !outside.is_empty() => {
            Ok(Err(format!("must be {bounds}, but is {}", abbreviate(outside, MAX_LISTED))))
        }
        [] => {
            Err(failure!(NotFound, "the query returned no rows")
                .with_hint("check the metric and label names"))
        }
        _ if samples.iter().any(|sample| sample.value.is_nan()) => {
            bail!(Unexpected, "the query returned NaN")
        }
        [sample] => Ok(Ok(format!("{} is {bounds}", sample.value))),
        _ => Ok(Ok(format!("all {} rows are {bounds}", samples.len()))),
    }
}

/// Formats labels as ` (name=value, …)`, without the name of the metric or alert.
fn format_labels(labels: &Labels) -> String {
    let shown = labels.iter().filter(|(name, _)| !matches!(name.as_str(), "__name__" | "alertname"));
    let text = sanitize(&join(shown.map(|(name, value)| format!("{name}={value}")), ", "));
    if text.is_empty() {
        text
    } else {
        format!(" ({})", text.chars().take(MAX_OUTPUT_CHARS).collect::<String>())
    }
}

async fn read_alerts(backends: &Backends, coverage: Coverage) -> Option<Reading> {
    let monitoring = &backends.settings.service.health.monitoring;
    if monitoring.block_on.is_empty() {
        return None;
    }
    let alerts = monitoring.fetch_blocking_alerts(&backends.cluster, coverage).boxed().await;
    let evidence = format!("no firing alert matches {}", sanitize(&join(&monitoring.block_on, " or ")));
    let gate = alerts.map(|alerts| GateId::Alerts.result(alert_offenders(&alerts), evidence, now()));
    Some(Reading::new(&GateId::Alerts, gate.map_err(Failure::from)))
}

/// Returns one offender for each alert name.
fn alert_offenders(alerts: &[Alert]) -> Vec<Offender> {
    let mut by_name: BTreeMap<&str, (&Alert, usize)> = BTreeMap::new();
    for alert in alerts {
        by_name.entry(alert.name()).or_insert((alert, 0)).1 += 1;
    }

    let offender = |(name, (first, count)): (&str, (&Alert, usize))| {
        let others = if count > 1 {
            format!(" and {}", pluralize(count - 1, "other instance"))
        } else {
            String::new()
        };
        Offender::new("Alert", sanitize(name), format!("is firing{}{others}", format_labels(&first.labels)))
            .since(first.since)
            .hint("resolve it, silence it in Alertmanager, or add it to monitoring.ignore")
    };
    by_name.into_iter().take(MAX_ALERT_NAMES).map(offender).collect()
}
