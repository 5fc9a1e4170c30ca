//! The entries about the harm that a drain does only with its user's consent.

use super::names::{LONG, SHORT, shorten, until_back};
use super::{Consent, Entry, Findings, Pod, Topic, volumes};
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::inspection::Hazard;
use crate::cluster::workload::apps::Application;
use crate::forecast::drain::{Forecast, Replacement, WarningKind, has_daemonset};
use crate::forecast::last_pod::{Harm, HarmKind, Ruling, protected_app};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::{PodClass, classify};
use crate::health::acceptance::Acceptances;
use crate::health::drain_findings::{AppFinding, app_findings, pod_findings};
use crate::health::gate::GateId;
use std::collections::BTreeSet;

const MAX_CAUSES: usize = 2;

pub(super) fn entries(findings: &Findings<'_>) -> Vec<Entry> {
    let input = findings.input;
    let accepted = Acceptances::new(input.accept, input.options, &findings.forecast.inspection.kept_answers);
    let all = app_findings(findings.drains);

    let mut entries = vec![unmanaged(findings), daemon_sets(findings), failing_jobs(findings)];
    let by_pod: Vec<AppFinding<'_>> = pod_findings(findings.drains).collect();
    entries
        .extend(volumes::entries(&by_pod, &accepted, &|app, losing| describe_share(findings, app, losing)));

    let is_other = |finding: &&AppFinding<'_>| {
        finding.id.general() == GateId::LastReplica && finding.harm.kind != HarmKind::LackOfRoom
    };
    for finding in all.iter().filter(is_other) {
        let mut entry = Entry::new(Topic::LastPod, vec![finding.harm.to_string()]);
        if accepted.of(finding).is_none() {
            entry.lines.push(finding.hint(input.surgeable));
            entry = entry.requiring(vec![Consent::accept(finding.id.clone())]);
        }
        entries.push(entry);
    }
    entries.push(no_capacity(findings, &accepted));
    entries
}

/// Counts the replicas that lose their data, if others keep theirs. Otherwise the loss would read like that of the
/// only copy.
fn describe_share(findings: &Findings<'_>, app: &Application, losing: usize) -> String {
    let pods = findings.cluster().pods().in_namespace(&app.namespace);
    let replicas = pods.filter(|pod| pod.is_active() && Application::owning(pod) == *app).count();
    if losing < replicas { format!(" in {losing} of {replicas} pods") } else { String::new() }
}

/// Returns whether `pod` is refused only for the lack of `--force` or `--ignore-daemonsets`.
pub(super) fn needs_option(findings: &Findings<'_>, pod: &Forecast) -> bool {
    if !matches!(pod.class, PodClass::Refuse(_)) {
        return false;
    }

    let forecast = findings.forecast;
    let Some(row) = findings.cluster().pods().rows().get(&pod.pod) else { return false };
    let options = DrainOptions { force: true, ignore_daemonsets: true, ..findings.input.options.clone() };
    let stays_refused =
        matches!(classify(row, &options, has_daemonset(forecast, row), forecast.now), PodClass::Refuse(_));
    !stays_refused && !matches!(forecast.inspection.hazards.get(&pod.pod), Some(Hazard::DataLoss(_)))
}

fn is_of_daemon_set(findings: &Findings<'_>, (_, row): &Pod<'_>) -> bool {
    row.is_daemon() && has_daemonset(findings.forecast, row)
}

fn unmanaged(findings: &Findings<'_>) -> Entry {
    let mut pods = findings
        .select(|pod| pod.warning(WarningKind::NotRecreated).is_some() || needs_option(findings, pod));
    pods.retain(|pod| !is_of_daemon_set(findings, pod));
    if pods.is_empty() {
        return Entry::new(Topic::Deleted, Vec::new());
    }

    let (guards, lost): (Vec<Pod<'_>>, Vec<Pod<'_>>) = pods.iter().partition(|(_, row)| row.is_guard());
    let mut lines = Vec::new();
    if !lost.is_empty() {
        lines.push(format!("nothing recreates {}", findings.name(&lost, LONG)));
    }
    if !guards.is_empty() {
        lines.push(format!("OpenShift recreates {}", findings.name(&guards, SHORT)));
    }

    let entry = Entry::new(Topic::Deleted, lines)
        .with_details(pods.iter().map(|(pod, _)| pod.pod.to_string()).collect());
    if findings.input.options.force { entry } else { entry.requiring(vec![Consent::Force]) }
}

fn daemon_sets(findings: &Findings<'_>) -> Entry {
    let mut pods = findings.select(|pod| needs_option(findings, pod));
    pods.retain(|pod| is_of_daemon_set(findings, pod));
    let text = (!pods.is_empty()).then(|| format!("{} would keep running", pluralize(pods.len(), "pod")));
    Entry::new(Topic::DaemonSets, Vec::from_iter(text)).requiring(vec![Consent::IgnoreDaemonSets])
}

fn failing_jobs(findings: &Findings<'_>) -> Entry {
    let pods = findings.select(|pod| matches!(pod.replacement, Replacement::FailsJob { .. }));
    let mut lines = findings.group(&pods, |(pod, _)| pod.replacement.why().map(str::to_owned));
    if lines.is_empty() || findings.input.accept.contains_key(GateId::JobFails.as_str()) {
        return Entry::new(Topic::JobFails, lines);
    }

    lines.extend(findings.finishing_wait().map(|wait| format!("to let it finish instead, add {wait}")));
    Entry::new(Topic::JobFails, lines).requiring(vec![Consent::accept(GateId::JobFails)])
}

/// Returns the outage for which the drain keeps `pod`, or may, if the other nodes cannot take it.
fn harm_of_no_capacity(pod: &Forecast) -> Option<&Harm> {
    let may_stay = pod.last_pod.as_ref().filter(|last| last.ruling == Ruling::MayStay);
    let harm = pod.avoided_outage().or_else(|| may_stay?.harm.as_ref())?;
    (harm.kind == HarmKind::LackOfRoom).then_some(harm)
}

pub(super) fn lacks_capacity(pod: &Forecast) -> bool {
    harm_of_no_capacity(pod).is_some()
}

/// Returns the pods whose applications a lack of capacity takes down, or may.
///
/// The later drains of a roll also move the pods that earlier ones have placed. Which of them then lack a place
/// depends on the scheduler, so it can be any that does not outrank today's victims and that no PDB keeps.
pub(super) fn victims_of_no_capacity<'a>(findings: &Findings<'a>) -> Vec<Pod<'a>> {
    let certain = findings.select(lacks_capacity);
    let is_reshuffled =
        findings.input.is_sequential && findings.drains.len() > 1 && findings.shortage.is_some();
    if !is_reshuffled {
        return certain;
    }

    // Today's pods without a place may all be spare replicas.
    let unplaced = findings.select(|pod| lacks_capacity(pod) || pod.may_lack_capacity());
    let Some(highest) = unplaced.iter().map(|(_, row)| row.priority).max() else { return certain };

    let can_move = |pod: &Forecast| !matches!(pod.replacement, Replacement::Nowhere { tied_to: Some(_), .. });
    let mut pods = findings.select(|pod| pod.class == PodClass::Evict && can_move(pod));
    pods.retain(|(pod, row)| {
        let is_kept_by_budget = findings.cluster().budgets_covering(row).any(|budget| budget.desired > 0);
        lacks_capacity(pod) || (protected_app(row).is_some() && row.priority <= highest && !is_kept_by_budget)
    });
    pods
}

/// One entry for all victims of a lack of capacity, with its size.
fn no_capacity(findings: &Findings<'_>, accepted: &Acceptances<'_>) -> Entry {
    let victims = victims_of_no_capacity(findings);
    let harms: Vec<&Harm> = victims.iter().filter_map(|(pod, _)| harm_of_no_capacity(pod)).collect();
    let mut entry = Entry::new(Topic::NoCapacity, Vec::new());

    if !victims.is_empty() {
        let names = findings.name(&victims, LONG);
        let is_certain = victims.iter().all(|(pod, _)| pod.avoided_outage().is_some());
        let verb = if is_certain { "would" } else { "may" };
        entry.lines.push(format!("{names} {verb} be down {}", until_back(&victims)));
        entry.details = harms.iter().map(ToString::to_string).collect();

        for (pod, row) in &victims {
            let Some(app) = protected_app(row) else { continue };
            let harm =
                Harm { app, kind: HarmKind::LackOfRoom, pod: Some(row.key.clone()), ..Harm::default() };
            let finding = AppFinding { id: GateId::LastReplica.for_app(&harm.app), harm: &harm };
            let consent = Consent::from(&finding);
            if accepted.of(&finding).is_none() {
                entry.is_required |= pod.avoided_outage().is_some();
                entry.consents.push(consent);
            }
        }
    }

    entry.consents.dedup();

    let Some((shortage, node)) = &findings.shortage else {
        // Without figures, the scheduler's reasons must stand for the cause.
        let causes: BTreeSet<String> = harms.iter().map(|harm| harm.cause.clone()).collect();
        entry.lines.extend(shorten(causes.into_iter().collect(), MAX_CAUSES));
        entry.lines.extend(advice(&harms));
        return entry;
    };

    let during = node.as_ref().map(|node| format!("without {node}, ")).unwrap_or_default();
    entry.lines.push(format!("{during}{}", shortage.describe_amounts()));
    entry.lines.extend(shortage.describe_holders());
    if findings.cluster().explain_no_growth().is_some() || shortage.holders.is_empty() {
        entry.lines.extend(advice(&harms));
    }
    if !harms.is_empty() && !shortage.preemptors.is_empty() {
        entry.lines.push(format!("{} can then preempt other pods", abbreviate(&shortage.preemptors, 1)));
    }
    entry
}

fn advice(harms: &[&Harm]) -> Vec<String> {
    let advice: BTreeSet<String> = harms.iter().map(|harm| harm.advice.clone()).collect();
    shorten(advice.into_iter().collect(), MAX_CAUSES)
}
