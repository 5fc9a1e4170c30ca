//! The page of one problem: what the cluster, the pod and the host report about it, each with its age.

use super::fetch::Content;
use super::problems::{explain, headline};
use super::rows::Rows;
use super::state::Subject;
use super::{describe, format_ago, pod};
use crate::model::Model;
use crate::status::phase::boot_time;
use crate::status::problem_list;
use crate::status::targets::Targets;
use crate::widgets::cell::Tone;
use crate::widgets::fact::Fact;
use pitstop_domain::base::text::{abbreviate, pluralize};
use pitstop_domain::cluster::detail::{ObjectDetail, ObjectRef, PodDetail};
use pitstop_domain::health::assessment::{Problem, ProblemKind};
use pitstop_domain::health::drift::FlagComparison;
use pitstop_domain::{Failure, PodRow, Source, Stamp};
use serde::{Deserialize, Serialize};

/// The problem that a page shows. The page outlasts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenProblem {
    pub id: String,
    pub text: String,
    pub targets: Targets,
}

/// What was read from a problem's targets. Each part can fail alone, and then holds the reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    pub at: Stamp,
    pub objects: Vec<(ObjectRef, Result<ObjectDetail, String>)>,
    pub containers: Option<PodDetail>,
    /// Logs and flags can contain secrets that are not recognized, so they are never stored.
    #[serde(skip)]
    pub log: Option<LogExcerpt>,
    #[serde(skip)]
    pub flags: Option<Result<FlagComparison, String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogExcerpt {
    pub source: String,
    /// The last lines, oldest first.
    pub lines: Result<Vec<String>, String>,
}

pub(super) fn write(
    out: &mut Rows,
    model: &Model,
    open: &OpenProblem,
    content: Option<&Result<Content, Failure>>,
) {
    let entry = problem_list::find(model, &open.id);
    match &entry {
        Some(entry) => {
            headline(out, model, &entry.problem);
            explain(out, model, entry, usize::MAX);
        }
        None => out.line(Tone::Strong, &format!("No longer reported: {}", open.text)),
    }
    if let Some(chain) = open.targets.node.as_ref().and_then(|node| model.known.startups.chains.get(node)) {
        let verb = if chain.links.len() > 1 { "read" } else { "last tried" };
        out.line(Tone::Muted, &format!("  the host was {verb} {}", format_ago(model, chain.at)));
    }

    match content {
        Some(Ok(Content::Evidence(evidence))) => {
            log(out, model, evidence);
            flags(out, &open.targets, evidence);
            changes(out, model, &open.targets);
            objects(out, model, evidence);
        }
        Some(Err(failure)) => out.line(Tone::Bad, &format!("{} (press r to retry)", failure.to_line())),
        _ => heading(out, "Reading the conditions, the Events and the log…"),
    }

    let Some(entry) = entry else { return };
    for subject in watched_subjects(model, &entry.problem, &open.targets) {
        heading(out, &super::title(&subject));
        out.facts(&super::facts(model, &subject));
    }
    if entry.is_advice_replaced() && !entry.problem.next_steps.is_empty() {
        heading(out, "Outside the console");
        out.line(Tone::Muted, &entry.problem.next_steps.join("; "));
    }
}

fn heading(out: &mut Rows, text: &str) {
    out.gap();
    out.line(Tone::Accent, text);
}

fn log(out: &mut Rows, model: &Model, evidence: &Evidence) {
    let Some(log) = &evidence.log else { return };
    heading(out, &format!("End of the log of {}, read {}", log.source, format_ago(model, evidence.at)));
    match &log.lines {
        Ok(lines) if lines.is_empty() => out.line(Tone::Muted, "The log is empty"),
        Ok(lines) => lines.iter().for_each(|line| out.line(Tone::Text, line)),
        Err(reason) => out.line(Tone::Warn, reason),
    }
}

fn flags(out: &mut Rows, targets: &Targets, evidence: &Evidence) {
    let (Some(component), Some(flags)) = (&targets.component, &evidence.flags) else { return };
    heading(out, &format!("Flags of {component}"));
    match flags {
        Err(reason) => out.line(Tone::Muted, &format!("Not compared: {reason}")),
        Ok(flags) if flags.siblings.is_empty() => {
            out.line(Tone::Muted, "Not compared: no other node runs it");
        }
        Ok(flags) if flags.differences.is_empty() => {
            out.line(
                Tone::Text,
                &format!(
                    "The same as on {}, apart from names, addresses, secrets and etcd's join flags",
                    abbreviate(&flags.siblings, 4)
                ),
            );
        }
        Ok(flags) => flags.differences.iter().for_each(|line| out.line(Tone::Warn, line)),
    }

    if let Ok(flags) = flags
        && !flags.unread.is_empty()
    {
        out.line(
            Tone::Muted,
            &format!("Not compared: the manifest on {} could not be read", abbreviate(&flags.unread, 4)),
        );
    }
}

/// Lists the changes that have a time, newest first. Those of the host's files are part of its chain.
fn changes(out: &mut Rows, model: &Model, targets: &Targets) {
    let cluster = &model.known.cluster;
    let readiness = |is_ready| if is_ready { "became Ready" } else { "stopped being Ready" };
    let mut changes = Vec::new();

    if let Some(pod) = targets.pod.as_ref().and_then(|key| cluster.pods().rows().get(key)) {
        changes.push((pod.created, format!("the pod was created{}", describe_template(model, pod))));
        changes.push((
            pod.ready_changed.filter(|at| Some(*at) > pod.created),
            format!("the pod {}", readiness(pod.has_ready_condition)),
        ));
    }
    if let Some(row) = targets.node.as_ref().and_then(|node| cluster.nodes.get(node)) {
        changes.push((row.ready_since, format!("{} {}", row.name, readiness(row.is_ready()))));
        changes.push((boot_time(model, row), format!("{} booted", row.name)));
        if let Some(note) = row.cordon.as_ref().filter(|_| row.cordoned) {
            changes.push((note.since, format!("{} cordoned {}", note.holder, row.name)));
        }
    }

    changes.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    let facts: Vec<Fact> = changes
        .into_iter()
        .filter_map(|(at, text)| Some(Fact::plain(&format_ago(model, at?), text)))
        .collect();
    if !facts.is_empty() {
        heading(out, "What changed");
        out.facts(&facts);
    }
}

fn describe_template(model: &Model, pod: &PodRow) -> String {
    let others = model.known.cluster.pods().in_namespace(&pod.key.namespace);
    let differing = others.filter(|it| {
        it.is_spare(model.now)
            && it.application() == pod.application()
            && it.template_hash() != pod.template_hash()
    });
    match differing.count() {
        0 => String::new(),
        count => {
            format!(", from another template than {} of {}", pluralize(count, "Ready pod"), pod.application())
        }
    }
}

fn objects(out: &mut Rows, model: &Model, evidence: &Evidence) {
    for (object, detail) in &evidence.objects {
        heading(out, &format!("{object}, read {}", format_ago(model, evidence.at)));
        let mut facts = Vec::new();
        if let (ObjectRef::Pod(_), Some(containers)) = (object, &evidence.containers) {
            facts.extend(pod::detail_facts(model, containers));
        }
        match detail {
            Ok(detail) => facts.extend(describe::conditions_and_events(model, detail)),
            Err(reason) => out.line(Tone::Warn, reason),
        }

        facts.retain(|fact| !fact.text.is_empty());
        out.facts(&facts);
    }
}

/// Returns the pages whose content the console already watches, and which belong to the evidence.
fn watched_subjects(model: &Model, problem: &Problem, targets: &Targets) -> Vec<Subject> {
    let members = model.known.cluster.etcd.iter().flat_map(|etcd| etcd.all_members());
    let is_of_etcd = problem.offender.as_ref().is_some_and(|offender| offender.kind.is_etcd());

    match problem.kind {
        ProblemKind::Isolated
        | ProblemKind::ApiUnavailable
        | ProblemKind::ApiEndpoint
        | ProblemKind::MissingData => {
            vec![Subject::Source(Source::Api), Subject::Source(Source::Etcd)]
        }
        ProblemKind::QuorumLost | ProblemKind::EtcdFull => {
            members.map(|member| Subject::Member(member.id)).collect()
        }
        ProblemKind::Update => vec![targets.node.clone().map_or(Subject::Timeline, Subject::NodeRun)],
        ProblemKind::Other if !is_of_etcd => Vec::new(),
        _ => {
            let own = members.filter(|member| targets.node.is_none() || member.node == targets.node);
            own.map(|member| Subject::Member(member.id)).collect()
        }
    }
}
