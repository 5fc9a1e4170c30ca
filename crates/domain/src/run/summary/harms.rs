//! The entries about the harm that a drain does without a decision.

use super::decisions::{lacks_capacity, victims_of_no_capacity};
use super::names::{LONG, SHORT, first_and_count, shorten, until_back};
use super::{Entry, Findings, Pod, Topic};
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::forecast::drain::{Forecast, Replacement, SurgeSummary, WarningKind};
use crate::forecast::importance::app_path;
use crate::forecast::last_pod::Ruling;
use std::collections::BTreeSet;

/// The most causes that are described under one label.
const MAX_DESCRIBED: usize = 3;

/// The warnings that share one entry.
const MINOR: [WarningKind; 4] =
    [WarningKind::Doubt, WarningKind::Replacement, WarningKind::Revision, WarningKind::Slow];

pub(super) fn entries(findings: &Findings<'_>) -> Vec<Entry> {
    let surges = SurgeSummary::of(findings.forecasts(), findings.cluster());
    let mut entries = outages(findings);
    entries.extend([
        preemptions(findings),
        Entry::new(Topic::Surge, surges.describe_plan()),
        Entry::new(Topic::NoSurge, surges.exclusions()),
        dependents(findings),
        degraded(findings),
        returning(findings),
        lost_work(findings),
        minor(findings),
    ]);

    let warned = [
        (WarningKind::HostPath, Topic::FilesLeft, "the hostPath of a replica of", "; another has its own"),
        (WarningKind::Bypass, Topic::Bypasses, "the PDBs of", ""),
    ];
    for (kind, topic, before, after) in warned {
        let mut pods = findings.select(|pod| pod.warning(kind).is_some());
        // A finding states the same with more weight.
        pods.retain(|(pod, _)| kind != WarningKind::HostPath || pod.host_data.is_none());
        if !pods.is_empty() {
            let text = format!("{before} {}{after}", findings.name(&pods, SHORT));
            entries.push(Entry::new(topic, vec![text]).with_details(details(&pods, kind)));
        }
    }
    entries
}

/// Lists the work that is interrupted. Only work that ends is worth waiting for.
fn lost_work(findings: &Findings<'_>) -> Entry {
    // A Job that fails has a finding of its own.
    let pods = findings.select(|pod| {
        pod.warning(WarningKind::Work).is_some() && !matches!(pod.replacement, Replacement::FailsJob { .. })
    });
    let (work, services): (Vec<Pod<'_>>, Vec<Pod<'_>>) =
        pods.iter().partition(|(_, row)| row.runs_to_completion());

    let mut lines = Vec::new();
    if !work.is_empty() {
        let advice = findings.finishing_wait().map(|wait| format!("; {wait} lets it finish"));
        lines.push(format!("interrupts {}{}", findings.name(&work, SHORT), advice.unwrap_or_default()));
    }
    if !services.is_empty() {
        let names = findings.name(&services, SHORT);
        lines.push(format!("interrupts {names}, which {} not run to completion", names.choose("does", "do")));
    }
    Entry::new(Topic::WorkLost, lines).with_details(details(&pods, WarningKind::Work))
}

fn details(pods: &[Pod<'_>], kind: WarningKind) -> Vec<String> {
    pods.iter().filter_map(|(pod, _)| Some(format!("{}: {}", pod.pod, pod.warning(kind)?))).collect()
}

fn stays_down(pod: &Forecast) -> bool {
    pod.replacement.why().is_some() && !matches!(pod.replacement, Replacement::Returns { .. })
}

fn is_pinned(pod: &Forecast) -> bool {
    matches!(pod.replacement, Replacement::Nowhere { returns: true, tied_to: Some(_), .. })
}

fn names_node(pod: &Forecast) -> bool {
    matches!(pod.replacement, Replacement::Returns { names_node: true, .. })
}

/// Lists the applications that have no Ready pod for a while, by how long that lasts.
fn outages(findings: &Findings<'_>) -> Vec<Entry> {
    let decided: BTreeSet<String> =
        victims_of_no_capacity(findings).iter().map(|(_, row)| app_path(row)).collect();
    let (mut pinned, mut lasting, mut brief) = (Vec::new(), Vec::new(), Vec::new());
    for (pod, row) in findings.select(Forecast::causes_downtime) {
        let group = if decided.contains(&app_path(row)) {
            continue;
        } else if is_pinned(pod) {
            &mut pinned
        } else if stays_down(pod) || pod.replacement == Replacement::NewNode {
            &mut lasting
        } else {
            &mut brief
        };
        group.push((pod, row));
    }

    lasting.sort_by_key(|(pod, _)| !pod.replacement.is_lasting_loss());
    let lines = findings.group(&lasting, |pod| Some(describe_absence(pod)));
    let mut entries = vec![
        Entry::new(Topic::Downtime, shorten(lines, MAX_DESCRIBED))
            .with_details(details(&lasting, WarningKind::Replacement)),
    ];
    if !pinned.is_empty() {
        let names = findings.name(&pinned, LONG);
        let text = format!("{names} {} down {}", names.choose("is", "are"), until_back(&pinned));
        entries.push(
            Entry::new(Topic::Pinned, vec![text]).with_details(details(&pinned, WarningKind::Replacement)),
        );
    }
    if !brief.is_empty() {
        let names = findings.name(&brief, SHORT);
        let mut text = format!("{names} {} down until a replacement is Ready", names.choose("is", "are"));
        let apps: BTreeSet<String> = brief.iter().map(|(_, row)| app_path(row)).collect();
        match apps.intersection(findings.input.surgeable).count() {
            0 => {}
            all if all == apps.len() => text += "; --surge avoids that",
            some => text += &format!("; --surge avoids that for {some}"),
        }
        entries
            .push(Entry::new(Topic::ShortGap, vec![text]).with_details(details(&brief, WarningKind::Outage)));
    }
    entries
}

/// Says for how long the pod is missing, which is longer than its replacement takes to start.
fn describe_absence((pod, row): Pod<'_>) -> String {
    match &pod.replacement {
        Replacement::Nowhere { returns: true, .. } => "down until its node is back".to_owned(),
        Replacement::NewNode if pod.ruling() == Some(Ruling::AwaitsNode) => {
            "down once a new node has joined; for longer if that one is full".to_owned()
        }
        Replacement::NewNode => "down until a new node is Ready".to_owned(),
        Replacement::Unclear { .. } if row.tolerates_cordon => {
            "tolerates the cordon, so it may return to its node".to_owned()
        }
        Replacement::Unclear { .. } => "possibly down until its node is back".to_owned(),
        other => other.warning().unwrap_or_default(),
    }
}

fn preemptions(findings: &Findings<'_>) -> Entry {
    let victims = findings.forecasts().flat_map(|pod| &pod.preempts);
    let victims: BTreeSet<_> = victims.map(|victim| (victim.violates.is_none(), victim)).collect();
    let details: Vec<String> = victims.iter().map(|(_, victim)| victim.to_string()).collect();

    let (mut names, mut seen) = (Vec::new(), BTreeSet::new());
    for (_, victim) in &victims {
        let app = findings
            .cluster()
            .pods()
            .rows()
            .get(&victim.pod)
            .map_or_else(|| victim.pod.to_string(), app_path);
        let name = app + &prefixed(" past PDB ", victim.violates.as_ref());
        if seen.insert(name.clone()) {
            names.push(name);
        }
    }
    let text = (!names.is_empty()).then(|| format!("possibly {}", abbreviate(names, 2)));
    Entry::new(Topic::Preempts, Vec::from_iter(text)).with_details(details)
}

fn dependents(findings: &Findings<'_>) -> Entry {
    let kind = WarningKind::Dependents;
    let pods = findings.select(|pod| pod.warning(kind).is_some());
    let lines = findings.group(&pods, |(pod, _)| pod.warning(kind).map(ToString::to_string));
    Entry::new(Topic::AtRisk, shorten(lines, MAX_DESCRIBED))
}

/// Lists the applications that lack a replica for long, but keep another.
fn degraded(findings: &Findings<'_>) -> Entry {
    let down = findings.select(|pod| pod.warning(WarningKind::Outage).is_some() || lacks_capacity(pod));
    let down: BTreeSet<String> = down.iter().map(|(_, row)| app_path(row)).collect();
    let fails_job = |pod: &Forecast| matches!(pod.replacement, Replacement::FailsJob { .. });
    let mut pods = findings.select(|pod| stays_down(pod) && !pod.is_kept() && !fails_job(pod));
    // An operator's pod for a node serves only that node.
    pods.retain(|(_, row)| !down.contains(&app_path(row)) && !row.is_node_agent());

    let returns = |(pod, _): &Pod<'_>| {
        matches!(pod.replacement, Replacement::Nowhere { returns: true, .. } | Replacement::Unclear { .. })
    };
    let (returning, lost): (Vec<Pod<'_>>, Vec<Pod<'_>>) = pods.iter().copied().partition(returns);
    let mut lines = first_and_count(findings.group(&lost, |(pod, _)| pod.replacement.warning()));
    if !returning.is_empty() {
        let is_certain =
            returning.iter().all(|(pod, _)| matches!(pod.replacement, Replacement::Nowhere { .. }));
        let names = findings.name(&returning, SHORT);
        let verb = if is_certain { names.choose("lacks", "lack") } else { "may lack" };
        lines.push(format!(
            "{names} {verb} {} {}",
            pluralize(returning.len(), "pod"),
            until_back(&returning)
        ));
    }
    Entry::new(Topic::Degraded, lines).with_details(details(&pods, WarningKind::Replacement))
}

fn returning(findings: &Findings<'_>) -> Entry {
    let pods = findings.select(names_node);
    let text = (!pods.is_empty()).then(|| {
        format!(
            "{} (nodeName in its template); a drain then fails unless you add --accept pods-left=\"REASON\"",
            findings.name(&pods, SHORT)
        )
    });
    Entry::new(Topic::Returns, Vec::from_iter(text))
}

fn minor(findings: &Findings<'_>) -> Entry {
    let (mut lines, mut all) = (Vec::new(), Vec::new());
    for kind in MINOR {
        let is_stated =
            |pod: &Forecast| kind == WarningKind::Replacement && (stays_down(pod) || names_node(pod));
        let pods = findings.select(|pod| pod.warning(kind).is_some() && !is_stated(pod));
        lines.extend(findings.group(&pods, |(pod, _)| pod.warning(kind).map(ToString::to_string)));
        all.extend(details(&pods, kind));
    }
    Entry::new(Topic::Warning, first_and_count(lines)).with_details(all)
}
