//! `pitstop check`: runs every cluster-wide check. Exits 0 on success, 2 on findings and 1 if a result is unknown.
//!
//! A healthy cluster produces one line, which also lists the checks that do not apply. Otherwise each affected object
//! gets a line with its kind, name and problem, followed by its owner, the duration and a hint, separated by ` | `.
//! Checks that could not be evaluated follow on lines that start with `?`. The totals go to stderr.
//!
//! A finding is anything that hinders or endangers maintenance: NotReady, flapping or cordoned nodes; locks and other
//! active tools; PDBs that allow no disruption, are broken or overlap; and unhealthy control-plane components,
//! system-critical pods, networking, DNS or etcd.

use super::{Exit, Format, json, line, notice};
use crate::domain::finding::{Finding, findings};
use crate::domain::gate::{Gate, GateId, Verdict};
use crate::domain::report::Report;
use crate::domain::text::count;
use crate::domain::time::Stamp;
use crate::engine::gate::{Details, GateInput, ReadingPurpose, host_access, judge};
use crate::engine::known::explain;
use crate::engine::{Backends, version_skew};
use serde::Serialize;
use std::time::Duration;

/// The JSON output of `pitstop check`. Field names are stable.
#[derive(Debug, Serialize)]
struct CheckJson<'a> {
    context: &'a str,
    /// `pass`, `findings` or `unknown`.
    verdict: &'static str,
    /// The time of the check, in milliseconds since the Unix epoch.
    at: Stamp,
    findings: &'a [Finding],
    /// Checks that could not be evaluated.
    unknown: Vec<Unknown<'a>>,
    gates: &'a [Gate],
    /// Checks that were left out because they were not requested.
    not_checked: &'a [GateId],
}

#[derive(Debug, Serialize)]
struct Unknown<'a> {
    gate: &'a GateId,
    asks: &'a str,
    why: &'a str,
}

/// Checks the whole cluster. With `with_hosts`, also logs in to the host of every Ready Linux node.
pub async fn check(backends: &Backends, with_hosts: bool, format: Format) -> Result<Exit, Report> {
    // No check can run without the API server, so report one error instead of a list of unknowns.
    if let Err(error) = backends.cluster.version().await {
        return Err(explain(backends, error.into()).await);
    }
    let scene = GateInput::read(backends, None, ReadingPurpose::Check).await;
    if let Err(report) = scene.nodes() {
        return Err(explain(backends, report).await);
    }
    let mut gates = judge(&scene);
    gates.extend(version_skew(backends).await);
    if with_hosts {
        let rows = scene.cluster.nodes.values().filter(|row| row.is_ready() && !row.is_windows());
        gates.push(host_access(backends, &scene, rows.cloned().collect(), Duration::MAX).await);
    }
    let (not_checked, omitted): (&[GateId], _) = if with_hosts {
        (&[], "")
    } else {
        (&[GateId::HostAccess], "; not checked: SSH and sudo on the nodes (add --hosts)")
    };
    Details::default().add(&backends.cluster, &mut gates).await;
    let found = findings(&gates, scene.clock);
    let exit = verdict(&gates);
    let context = backends.settings.context.as_str();
    match format {
        Format::Json => {
            let unknown = unknown(&gates).map(|gate| Unknown {
                gate: &gate.name,
                asks: &gate.asks,
                why: &gate.evidence,
            });
            let unknown = unknown.collect();
            json(&CheckJson {
                context,
                verdict: word(exit),
                at: scene.at,
                findings: &found,
                unknown,
                gates: &gates,
                not_checked,
            })?;
        }
        Format::Text if exit == Exit::Done => line(&format!("{}{omitted}", healthy(context, &gates)))?,
        Format::Text => {
            for finding in &found {
                line(&finding.line(scene.clock))?;
            }
            for words in untold(&gates) {
                line(&words)?;
            }
            let open = unknown(&gates).count();
            let not_told = if open > 0 { format!("; {open} unknown") } else { String::new() };
            notice(&format!("{}{not_told}{omitted}", count(found.len(), "finding")));
        }
    }
    if let Some(words) = backends.cluster.silence() {
        notice(&words);
    }
    Ok(exit)
}

fn unknown(gates: &[Gate]) -> impl Iterator<Item = &Gate> {
    gates.iter().filter(|gate| gate.verdict == Verdict::Unknown)
}

/// Formats the checks that could not be evaluated, one line per distinct cause.
fn untold(gates: &[Gate]) -> Vec<String> {
    let mut causes: Vec<(String, Vec<&str>)> = Vec::new();
    for gate in unknown(gates) {
        let why = no_right(&gate.evidence).unwrap_or_else(|| gate.evidence.clone());
        match causes.iter_mut().find(|(known, _)| *known == why) {
            Some((_, names)) => names.push(gate.name.as_str()),
            None => causes.push((why, vec![gate.name.as_str()])),
        }
    }
    causes.into_iter().map(|(why, names)| format!("? {why} (not told: {})", names.join(", "))).collect()
}

/// Rewrites an RBAC denial as a message with a fix. Returns `None` for any other evidence.
fn no_right(evidence: &str) -> Option<String> {
    let (_, refused) = evidence.split_once(" cannot ")?;
    let resource = refused.split_once("resource \"")?.1.split('"').next()?;
    Some(format!("not allowed to read {resource}. Bind the ClusterRole pitstop-viewer of rbac.yaml"))
}

/// Formats the summary for a healthy cluster, such as `ok: lab: 13 of 15 checks pass; not applicable: workers (there is
/// no worker)`.
fn healthy(context: &str, gates: &[Gate]) -> String {
    let left_out: Vec<String> = gates
        .iter()
        .filter(|gate| gate.verdict == Verdict::NotApplicable)
        .map(|gate| format!("{} ({})", gate.name, gate.evidence))
        .collect();
    let passed = gates.len() - left_out.len();
    if left_out.is_empty() {
        return format!("ok: {context}: {} pass", count(passed, "check"));
    }
    format!("ok: {context}: {passed} of {} checks pass; not applicable: {}", gates.len(), left_out.join(", "))
}

fn verdict(gates: &[Gate]) -> Exit {
    let any = |wanted: &Verdict| gates.iter().any(|gate| gate.verdict == *wanted);
    if any(&Verdict::Failed) {
        Exit::Findings
    } else if any(&Verdict::Unknown) {
        Exit::Error
    } else {
        Exit::Done
    }
}

fn word(exit: Exit) -> &'static str {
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
    fn what_is_missing_is_said_once() {
        let gate = |name: &str, why: &str| Gate::new(name, "x", Verdict::Unknown, why, Stamp(0));
        let gates = [gate("a", "no key"), gate("b", "no right"), gate("c", "no key")];
        assert_eq!(untold(&gates), ["? no key (not told: a, c)", "? no right (not told: b)"]);
        let refused = |verb: &str| {
            format!("x is forbidden: User \"a\" cannot {verb} resource \"leases\" in API group \"c\"")
        };
        let gates = [gate("a", &refused("get")), gate("b", &refused("list"))];
        assert_eq!(
            untold(&gates),
            [
                "? not allowed to read leases. Bind the ClusterRole pitstop-viewer of rbac.yaml (not told: a, b)"
            ]
        );
    }

    #[test]
    fn a_finding_weighs_more_than_what_is_not_known() {
        let gate = |verdict| Gate::new("x", "x", verdict, "x", Stamp(0));
        let of = |verdicts: Vec<Verdict>| verdict(&verdicts.into_iter().map(gate).collect::<Vec<_>>());
        assert_eq!(of(vec![Verdict::Passed, Verdict::NotApplicable]), Exit::Done);
        assert_eq!(of(vec![Verdict::Passed, Verdict::Unknown]), Exit::Error);
        assert_eq!(of(vec![Verdict::Unknown, Verdict::Failed]), Exit::Findings);
    }
}
