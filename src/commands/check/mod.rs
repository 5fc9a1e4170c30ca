//! `pitstop check`: runs every cluster-wide check. Exits 0 on success, 2 on findings and 1 if a result is
//! unknown.
//!
//! A healthy cluster produces one line, which also lists the checks that do not apply. Otherwise each
//! affected object gets a line with its kind, name and problem, followed by its owner, the duration and a
//! hint, separated by ` | `. Checks that could not be evaluated follow on lines that start with `?`. The
//! totals go to stderr.
//!
//! A finding is anything that hinders or endangers maintenance: NotReady, flapping or cordoned nodes; locks
//! and other active tools; PDBs that allow no disruption, are broken or overlap; and unhealthy control-plane
//! components, system-critical pods, networking, DNS or etcd.

mod causes;
mod interrupted;

pub(crate) use interrupted::check_edits;

use super::connect;
use crate::cli::{GlobalFlags, Output};
use crate::domain::base::text::pluralize;
use crate::domain::health::assessment::{Problem, group_findings};
use crate::domain::health::finding::{Finding, collect_findings};
use crate::domain::health::gate::explain_hint;
use crate::domain::{ClusterState, Exit, Failure, Gate, GateId, Stamp, Verdict};
use crate::engine::check::owners;
use crate::engine::gate::{evaluate_checks, host_access};
use crate::engine::host_access::preview;
use crate::engine::node_cache::diagnose_api_failure;
use crate::engine::{Backends, DetailCache, GateInput, RebootMethod, check_version_skew, health, platform};
use crate::output::{Format, print_json, print_line, print_notice};
use crate::setup::Environment;
use serde::Serialize;
use std::time::Duration;

/// Fewer related findings than this keep a line each.
const MIN_GROUP_SIZE: usize = 4;

/// The JSON output of `pitstop check`. Field names are stable.
#[derive(Debug, Serialize)]
struct CheckJson<'a> {
    context: &'a str,
    /// `pass`, `findings` or `unknown`.
    verdict: &'static str,
    /// The time of the check, in milliseconds since the Unix epoch.
    at: Stamp,
    findings: &'a [Finding],
    /// The assessment that the console shows, with causes before symptoms.
    problems: &'a [Problem],
    /// The configured safeguards and commands that may not take effect, and how hosts differ from their next
    /// boot.
    warnings: &'a [String],
    /// Checks that could not be evaluated.
    unknown: Vec<UnknownCheckJson<'a>>,
    gates: &'a [Gate],
    /// Checks that were left out because they were not requested.
    not_checked: &'a [GateId],
}

#[derive(Debug, Serialize)]
struct UnknownCheckJson<'a> {
    gate: &'a GateId,
    asks: &'a str,
    why: &'a str,
}

/// How much `pitstop check` reports about the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostDetail {
    /// They are not read.
    None,
    Brief,
    Full,
}

/// Implements `pitstop check`.
pub(super) async fn execute(global: &GlobalFlags, hosts: bool, output: Output) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    let hosts = match (hosts, global.verbose) {
        (false, _) => HostDetail::None,
        (true, false) => HostDetail::Brief,
        (true, true) => HostDetail::Full,
    };
    check(&connect(&environment).await?, hosts, output.into()).await
}

/// Evaluates the cluster-wide checks for `pitstop check` and the console's `:check`. With `with_hosts`, also
/// logs in to the host of every Ready node that has a shell.
pub async fn evaluate(
    backends: &Backends,
    with_hosts: bool,
    watched: Option<ClusterState>,
) -> Result<(GateInput, Vec<Gate>), Failure> {
    // No check can run without the API server, so report one error instead of a list of unknowns.
    if let Err(error) = backends.cluster.version().await {
        return Err(diagnose_api_failure(backends, error.into()).await);
    }

    let mut input = GateInput::fetch_for_check(backends, watched).await;
    if let Err(failure) = input.nodes() {
        return Err(diagnose_api_failure(backends, failure).await);
    }

    let mut gates = evaluate_checks(&input);
    gates.extend(backends.settings.service.check_defects(input.at));
    let (skew, owners) = futures::join!(
        Box::pin(check_version_skew(backends)),
        Box::pin(owners::of_cluster(&backends.cluster, &input.cluster))
    );
    gates.extend(skew);
    gates.extend(owners.check_gate(input.at));
    gates.extend(Box::pin(health::check_cluster(backends, &input.cluster)).await);

    if with_hosts || backends.host_pods().is_some() {
        let rows = input.cluster.nodes.values().filter(|row| row.is_ready());
        let patch = backends.settings.service.patch.as_ref().map_or(&[][..], |patch| &patch.argv);
        let hosts = host_access(backends, &input, rows.cloned().collect(), patch, Duration::MAX).await;
        gates.extend(hosts.next_boots.gate(input.at));
        gates.push(hosts.access);
        input.next_boots = hosts.next_boots;
    }

    // If no run could start a pod, etcd stays unknown.
    if gates.last().is_some_and(|gate| gate.verdict.allows_progress()) {
        preview::defer_checks(backends, input.etcd_view(), &mut gates).await;
    }
    DetailCache::default().annotate(&backends.cluster, &mut gates).await;
    Ok((input, gates))
}

/// Checks the whole cluster and prints the result.
pub async fn check(backends: &Backends, hosts: HostDetail, format: Format) -> Result<Exit, Failure> {
    let with_hosts = hosts != HostDetail::None;
    let (input, mut gates) = evaluate(backends, with_hosts, None).await?;
    let stopped = Box::pin(crate::engine::leftovers::list(backends, |text| print_notice(&text))).await;
    gates.extend(Box::pin(check_edits(backends, &input, &stopped, |text| print_notice(&text))).await);

    let (not_checked, omitted): (&[GateId], _) = if with_hosts || backends.host_pods().is_some() {
        (&[], "")
    } else if input.cluster.nodes.values().all(|row| row.platform().is_some()) {
        (&[GateId::HostAccess], "")
    } else if backends.hosts.is_none() && backends.settings.service.reboot_method == RebootMethod::Ssh {
        (&[GateId::HostAccess], "; SSH is disabled, so reboots need --via pod")
    } else {
        (&[GateId::HostAccess], "; not checked: SSH and sudo on the nodes (add --hosts)")
    };

    let mut all_findings = collect_findings(&gates, input.clock);
    interrupted::merge_findings(&stopped, &input.cluster, &mut all_findings, input.clock);

    let exit = exit_status(&gates);
    let problems = Box::pin(causes::assess_with_hosts(backends, &input, &mut all_findings)).await;
    let context = backends.settings.context.as_str();
    let of_owners =
        gates.iter().find(|gate| gate.name == GateId::OperatorHealth).map(|gate| &gate.warnings[..]);
    let warnings = &[
        &backends.settings.service.warnings[..],
        of_owners.unwrap_or_default(),
        &input.next_boots.warnings(),
        &input.cluster.describe_leftover_guards(),
    ]
    .concat();
    if format == Format::Text {
        for warning in warnings {
            print_notice(&format!("warning: {warning}"));
        }
        let details = if hosts == HostDetail::Full { input.next_boots.details() } else { Vec::new() };
        for line in input.next_boots.notes().iter().chain(&details) {
            print_notice(line);
        }
    }

    match format {
        Format::Json => {
            let unknown = unknown_checks(&gates).map(|gate| UnknownCheckJson {
                gate: &gate.name,
                asks: &gate.condition,
                why: &gate.evidence,
            });
            let unknown = unknown.collect();
            print_json(&CheckJson {
                context,
                verdict: verdict_label(exit),
                at: input.at,
                findings: &all_findings,
                problems: &problems,
                // The text has these among its notes.
                warnings: &[warnings.clone(), input.next_boots.permission_gaps()].concat(),
                unknown,
                gates: &gates,
                not_checked,
            })?;
        }
        Format::Text if exit == Exit::Done => {
            print_line(&format!("{}{omitted}", format_healthy(context, &gates, &input)))?;
        }
        Format::Text => {
            for line in causes::describe(&problems) {
                print_notice(&line);
            }
            for finding in group_findings(all_findings.clone(), &input.cluster, input.clock, MIN_GROUP_SIZE) {
                print_line(&finding.line(input.clock))?;
            }
            for message in format_unknown_checks(&gates) {
                print_line(&message)?;
            }

            let unknown_count = unknown_checks(&gates).count();
            let unknown_suffix =
                if unknown_count > 0 { format!("; {unknown_count} unknown") } else { String::new() };
            print_notice(&format!("{}{unknown_suffix}{omitted}", pluralize(all_findings.len(), "finding")));

            // Leave out the checks that failed only as a consequence of another finding.
            let is_listed = |gate: &&Gate| {
                gate.verdict == Verdict::Unknown
                    || all_findings.iter().any(|finding| finding.gates.contains(&gate.name))
            };
            explain_hint(gates.iter().filter(is_listed)).inspect(|hint| print_notice(hint));
        }
    }

    // This blocks nothing, but the node gets no traffic until a run removes the label.
    for row in input.cluster.nodes.values().filter(|row| !row.cordoned && row.is_excluded_by_pitstop()) {
        let node = &row.name;
        let command = crate::cmd!("pitstop uncordon {}", row.name);
        print_notice(&format!(
            "{node} is still excluded from load balancers; the next run returns it, or run {command}"
        ));
    }

    for message in platform::describe_cluster(&input.cluster, &backends.settings.service) {
        print_notice(&message);
    }
    if let Some(message) = backends.cluster.stall_warning() {
        print_notice(&message);
    }
    if with_hosts && format == Format::Text && exit != Exit::Done {
        print_notice(describe_host_setup(&gates));
    }
    Ok(exit)
}

/// Answers the question of `--hosts`, which findings about applications would otherwise bury.
fn describe_host_setup(gates: &[Gate]) -> &'static str {
    match gates.iter().find(|gate| gate.name == GateId::HostAccess).map(|gate| &gate.verdict) {
        Some(Verdict::Passed) => "host access works",
        Some(Verdict::Failed) => "host access does not work; fix the findings about hosts above",
        _ => "host access was not checked",
    }
}

fn unknown_checks(gates: &[Gate]) -> impl Iterator<Item = &Gate> {
    gates.iter().filter(|gate| gate.verdict == Verdict::Unknown)
}

/// Formats the checks that could not be evaluated, one line per distinct cause.
fn format_unknown_checks(gates: &[Gate]) -> Vec<String> {
    let mut causes: Vec<(String, Vec<&str>)> = Vec::new();
    for gate in unknown_checks(gates) {
        let cause = explain_forbidden(&gate.evidence).unwrap_or_else(|| gate.evidence.clone());
        match causes.iter_mut().find(|(existing, _)| *existing == cause) {
            Some((_, names)) => names.push(gate.name.as_str()),
            None => causes.push((cause, vec![gate.name.as_str()])),
        }
    }
    causes
        .into_iter()
        .map(|(cause, names)| format!("? {cause} (could not check {})", names.join(", ")))
        .collect()
}

/// Rewrites an RBAC denial as a message with a fix. Returns `None` for any other evidence.
fn explain_forbidden(evidence: &str) -> Option<String> {
    let (_, denial) = evidence.split_once(" cannot ")?;
    let resource = denial.split_once("resource \"")?.1.split('"').next()?;
    let (verb, fix) = match resource {
        "pods/portforward" | "pods/exec" => ("use", "bind the pitstop-host-access Role from rbac.yaml"),
        "services/proxy" => ("use", "enable the rule for it in rbac.yaml"),
        _ => ("read", "bind the pitstop-viewer ClusterRole from rbac.yaml"),
    };
    Some(format!("no RBAC permission to {verb} {resource}; {fix}"))
}

/// Formats the summary for a healthy cluster, such as `ok: lab: 13 checks passed`.
fn format_healthy(context: &str, gates: &[Gate], input: &GateInput) -> String {
    let passed = gates.iter().filter(|gate| gate.verdict != Verdict::NotApplicable).count();
    let mut summary = format!("ok: {context}: {} passed", pluralize(passed, "check"));

    // A custom role may not list claims. That fails no check, but must not pass unnoticed.
    if let Some(Err(failure)) = &input.claims {
        summary += &format!("; not checked: claims ({})", failure.to_line());
    }
    summary
}

fn exit_status(gates: &[Gate]) -> Exit {
    let any = |expected: &Verdict| gates.iter().any(|gate| gate.verdict == *expected);
    if any(&Verdict::Failed) {
        Exit::Findings
    } else if any(&Verdict::Unknown) {
        Exit::Error
    } else {
        Exit::Done
    }
}

fn verdict_label(exit: Exit) -> &'static str {
    match exit {
        Exit::Done => "pass",
        Exit::Findings => "findings",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_unknown_checks_by_cause() {
        let gate = |name: &str, cause: &str| Gate::new(name, "x", Verdict::Unknown, cause, Stamp(0));
        let gates = [gate("a", "no key"), gate("b", "no permission"), gate("c", "no key")];
        assert_eq!(
            format_unknown_checks(&gates),
            ["? no key (could not check a, c)", "? no permission (could not check b)"]
        );

        let denial = |verb: &str| {
            format!("x is forbidden: User \"a\" cannot {verb} resource \"leases\" in API group \"c\"")
        };
        let gates = [gate("a", &denial("get")), gate("b", &denial("list"))];
        assert_eq!(
            format_unknown_checks(&gates),
            [
                "? no RBAC permission to read leases; bind the pitstop-viewer ClusterRole from rbac.yaml (could not check a, b)"
            ]
        );
    }

    #[test]
    fn names_the_role_that_grants_port_forwarding() {
        let denial = "User \"a\" cannot get resource \"pods/portforward\" in API group \"\"";
        assert!(explain_forbidden(denial).is_some_and(|fix| fix.contains("pitstop-host-access")));
    }

    #[test]
    fn failed_check_outranks_unknown() {
        let gate = |verdict| Gate::new("x", "x", verdict, "x", Stamp(0));
        let exit_for =
            |verdicts: Vec<Verdict>| exit_status(&verdicts.into_iter().map(gate).collect::<Vec<_>>());
        assert_eq!(exit_for(vec![Verdict::Passed, Verdict::NotApplicable]), Exit::Done);
        assert_eq!(exit_for(vec![Verdict::Passed, Verdict::Unknown]), Exit::Error);
        assert_eq!(exit_for(vec![Verdict::Unknown, Verdict::Failed]), Exit::Findings);
    }
}
