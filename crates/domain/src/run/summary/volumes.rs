//! The entries about the volumes that pods leave behind. Data and files of unknown content are separate decisions.

use super::{Consent, Entry, Topic};
use crate::base::text::abbreviate;
use crate::cluster::workload::apps::Application;
use crate::health::acceptance::{Acceptances, Losses};
use crate::health::drain_findings::{AppFinding, merge_findings};
use crate::health::gate::GateId;
use std::collections::BTreeSet;

/// Each finding, with its topics for data and for other files.
const TOPICS: [(GateId, Topic, Topic); 2] = [
    (GateId::EmptyDir, Topic::DataLost, Topic::FilesLost),
    (GateId::HostData, Topic::DataLeft, Topic::FilesLeft),
];

/// Adds to an application's data, given the number of its pods that lose it.
pub(super) type Remark<'a> = &'a dyn Fn(&Application, usize) -> String;

/// `findings` has one for each pod.
pub(super) fn entries(
    findings: &[AppFinding<'_>],
    accepted: &Acceptances<'_>,
    remark: Remark<'_>,
) -> Vec<Entry> {
    let (settled, open): (Vec<_>, Vec<_>) =
        findings.iter().cloned().partition(|finding| accepted.covers(finding));
    let (kept, settled): (Vec<_>, Vec<_>) =
        settled.into_iter().partition(|finding| accepted.has_kept_answer(finding));
    let mut entries = vec![kept_answers(&kept, remark)];
    for (entry, findings) in group(&open, remark) {
        let keepable = findings.iter().filter(|it| it.is_worth_keeping()).map(|it| it.id.clone()).collect();
        entries.push(Entry { keepable, ..entry.requiring(findings.iter().map(Consent::from).collect()) });
    }
    entries.extend(group(&settled, remark).into_iter().map(|(entry, _)| entry));
    entries
}

/// One entry for everything that was decided before this run.
fn kept_answers(findings: &[AppFinding<'_>], remark: Remark<'_>) -> Entry {
    let mut parts = Vec::new();
    for (check, verb) in [(GateId::EmptyDir, "erase"), (GateId::HostData, "abandon")] {
        let losses = Losses::new(&check, findings);
        parts.extend(losses.describe_data(remark).map(|text| format!("{verb} {text}")));
        parts.extend(losses.describe_files().map(|text| format!("{verb} {text}")));
    }
    let outages = findings.iter().filter(|finding| finding.id.general() == GateId::LastReplica);
    let down: BTreeSet<String> = outages.map(|finding| finding.harm.app.path()).collect();
    if !down.is_empty() {
        parts.push(format!("accept an outage of {}", abbreviate(down, 2)));
    }

    let text = (!parts.is_empty()).then(|| format!("answers {}", parts.join("; ")));
    let details = merge_findings(findings.to_vec()).iter().map(|finding| finding.harm.to_string()).collect();
    Entry::new(Topic::Kept, Vec::from_iter(text)).with_details(details)
}

/// Returns an entry for each topic, with one finding for each of its applications.
fn group<'a>(findings: &[AppFinding<'a>], remark: Remark<'_>) -> Vec<(Entry, Vec<AppFinding<'a>>)> {
    let mut groups = Vec::new();
    for (check, data_topic, files_topic) in TOPICS {
        let losses = Losses::new(&check, findings);
        let of_check =
            merge_findings(findings.iter().filter(|finding| finding.id.general() == check).cloned());
        let (data, files): (Vec<_>, Vec<_>) =
            of_check.into_iter().partition(|it| losses.has_data_of(&it.harm.app));

        let parts =
            [(data_topic, losses.describe_data(remark), data), (files_topic, losses.describe_files(), files)];
        for (topic, text, findings) in parts {
            let details = findings.iter().map(|finding| finding.harm.to_string()).collect();
            groups.push((Entry::new(topic, Vec::from_iter(text)).with_details(details), findings));
        }
    }
    groups
}
