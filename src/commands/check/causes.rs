//! Assesses the cluster for `pitstop check` as the console does, including the hosts of unhealthy nodes.

use crate::domain::cluster::etcd::history::EtcdHistory;
use crate::domain::health::assessment::{Observations, Problem, ProblemKind, assess, group_findings};
use crate::domain::health::finding::Finding;
use crate::domain::health::startup::{HostLogLines, NodeReports, StartupChain};
use crate::domain::{Failure, Liveness, NodeName, OffenderKind, Source};
use crate::engine::{Backends, GateInput};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_HOSTS: usize = 4;
/// Longer than the default timeout of an SSH connection, so that a silent host is reported as such.
const HOST_TIMEOUT: Duration = Duration::from_secs(25);
const MAX_CAUSES: usize = 3;

/// Returns the cluster's problems, and gives the findings of each node that was read the advice of its
/// problem.
pub(super) async fn assess_with_hosts(
    backends: &Backends,
    input: &GateInput,
    findings: &mut [Finding],
) -> Vec<Problem> {
    let has_etcd = input.etcd.is_some() && input.other_store.is_none();
    let etcd = if has_etcd { Liveness::Live(input.clock) } else { Liveness::absent(String::new()) };
    let seen = Observations {
        now: input.clock,
        cluster: &input.cluster,
        sources: &[(Source::Api, Liveness::Live(input.clock)), (Source::Etcd, etcd)].into(),
        findings: &group_findings(findings.to_vec(), &input.cluster, input.clock, 2),
        // The output lists them itself.
        unchecked: &[],
        etcd_history: &EtcdHistory::default(),
        chains: &BTreeMap::new(),
        service: &|_| None,
    };
    let chains = trace(backends, input, &assess(&seen)).await;
    let mut problems = assess(&Observations { chains: &chains, ..seen });

    for problem in problems.iter_mut().filter(|problem| problem.is_of_nodes()) {
        let Some(chain) = problem.nodes.iter().find_map(|node| chains.get(node)) else { continue };
        problem.details.splice(0..0, evidence(chain));
        problem.host_findings = chain.describe_host();
        for offender in findings.iter_mut().map(|finding| &mut finding.offender) {
            let is_own = matches!(offender.kind, OffenderKind::Node | OffenderKind::EtcdMember)
                && problem.nodes.iter().any(|node| node.as_str() == offender.name);
            if is_own && problem.nodes.len() == 1 && chain.broken().is_some() {
                offender.hint = problem.next_steps.first().cloned();
            }
        }
    }
    problems
}

async fn trace(
    backends: &Backends,
    input: &GateInput,
    problems: &[Problem],
) -> BTreeMap<NodeName, StartupChain> {
    let mut suspects: Vec<&NodeName> = Vec::new();
    for node in problems.iter().flat_map(|problem| &problem.nodes) {
        if suspects.len() < MAX_HOSTS && !suspects.contains(&node) {
            suspects.push(node);
        }
    }

    let traces = suspects.into_iter().map(|node| async move {
        let row = input.cluster.nodes.get(node)?;
        let reports = NodeReports::new(&input.cluster, row);
        let chain = Box::pin(backends.ssh_hosts_of(row)?.trace_startup(&reports));
        Some((node.clone(), tokio::time::timeout(HOST_TIMEOUT, chain).await.ok()?))
    });
    futures::future::join_all(traces).await.into_iter().flatten().collect()
}

fn evidence(chain: &StartupChain) -> Vec<String> {
    let mut lines = HostLogLines::reveal_labeled(&chain.errors);
    if chain.is_unexplained() {
        lines.insert(0, "no error was recognized in its log".to_owned());
    }
    lines.extend(chain.describe_host());
    lines.extend(chain.unreadable.as_ref().map(Failure::to_line));
    lines
}

/// Formats the problems that explain the findings.
pub(super) fn describe(problems: &[Problem]) -> Vec<String> {
    // A full etcd is already the first finding, with its symptoms and the command that fixes it.
    let causes = problems
        .iter()
        .take_while(|it| it.is_alarm() && it.kind < ProblemKind::Other && it.kind != ProblemKind::EtcdFull);

    let mut lines = Vec::new();
    for cause in causes.take(MAX_CAUSES) {
        let label = if lines.is_empty() { "first cause" } else { "also" };
        lines.push(format!(
            "{label}: {}{}",
            cause.text,
            crate::domain::base::text::prefixed("; ", cause.details.first())
        ));
        let findings = cause.host_findings.iter().filter(|line| cause.details.first() != Some(line));
        lines.extend(findings.map(|line| format!("  {line}")));
        lines.extend(cause.next_steps.first().map(|step| format!("  next: {step}")));
    }
    lines
}
