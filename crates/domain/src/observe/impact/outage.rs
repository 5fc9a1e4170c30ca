//! The periods in which applications were down or degraded.

use crate::base::ids::{NodeName, PodKey};
use crate::base::shared::Unstored;
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::cluster::workload::apps::Application;
use crate::observe::timing::{BLIP, POD_MOVE};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Beyond this many periods in a list, the shortest finished one is dropped.
const CAPACITY: usize = 1_000;
const MAX_LISTED: usize = 5;

/// Whether an application is likely to recover without help, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Prospect {
    #[default]
    Starting,
    Failing,
    /// A pod needs a node that no longer exists.
    Stranded,
}

/// A period in which an application had no Ready pod, or fewer than it should.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppOutage {
    pub app: Application,
    pub from: Stamp,
    /// The end of the outage or, unless it `is_over`, of its observation.
    pub until: Stamp,
    pub is_over: bool,
    /// The Ready pods at the last observation within the period.
    #[serde(default)]
    pub ready: usize,
    #[serde(default)]
    pub desired: usize,
    /// How many of the missing pods are due to the maintenance.
    #[serde(default)]
    pub displaced: usize,
    /// The node whose maintenance caused it. Older releases did not record that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// Whether the pods were not Ready when the observation began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_earlier: bool,
    /// Whether the maintenance may have caused it while the pods were not observed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_suspected: bool,
    /// Whether it has lasted longer than moving a pod normally takes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_overdue: bool,
    #[serde(default)]
    pub prospect: Prospect,
    /// Why the application has not recovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The pod that shows the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodKey>,
    /// The fewest Ready pods within a period that had some. Older releases did not record that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lowest_ready: Option<usize>,
    /// The node whose maintenance began the period, if that of `node` has prolonged it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_node: Option<NodeName>,
    #[serde(default, skip_serializing_if = "Majority::is_kept")]
    pub majority: Majority,
    /// What that pod shows, while the period lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign: Option<Sign>,
}

/// Why a pod is not Ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sign {
    /// It crashes, or cannot be created or started.
    Fault,
    /// No node takes it, or its node is down.
    NoNode,
    Starting,
    /// It runs and was Ready before, as a client does whose database has gone.
    LostReadiness,
}

/// Whether the maintenance has left a StatefulSet without a Ready majority, which no PDB of it allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Majority {
    #[default]
    Kept,
    Lost,
    /// It was lost earlier in the period.
    Regained,
}

impl Majority {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_kept(&self) -> bool {
        *self == Self::Kept
    }
}

impl AppOutage {
    pub(super) fn new(app: Application, from: Stamp) -> Self {
        Self { app, from, until: from, ..Self::default() }
    }

    pub fn duration(&self) -> Duration {
        self.until.since(self.from)
    }

    pub fn is_down(&self) -> bool {
        self.ready == 0
    }

    pub fn is_replicated(&self) -> bool {
        self.desired > 1
    }

    /// Returns whether this is more than the ordinary effect of a drain.
    pub fn is_notable(&self) -> bool {
        self.is_down() || self.is_overdue || self.majority == Majority::Lost
    }

    pub fn state(&self) -> &'static str {
        if self.is_down() { "down" } else { "degraded" }
    }

    /// Describes the Ready pods, such as `1/3 Ready (no majority)`.
    pub fn describe_count(&self) -> String {
        let remark = if self.majority == Majority::Lost { " (no majority)" } else { "" };
        format!("{}/{} Ready{remark}", self.ready, self.desired)
    }

    /// Describes a current outage with its start and its cause, for a line that may be cut off.
    pub fn headline(&self) -> String {
        match self.describe_start() {
            Some(start) => self.describe_since(&format!("{start} ({})", whole_seconds(self.duration()))),
            None => self.short_headline(),
        }
    }

    /// Leaves out the node, so that the cause fits on a narrow line.
    pub fn short_headline(&self) -> String {
        self.describe_since(&format!("for {}", whole_seconds(self.duration())))
    }

    pub fn describe_start(&self) -> Option<String> {
        let node = self.first_node.as_ref().or(self.node.as_ref())?;
        Some(format!("since the maintenance of {node}"))
    }

    fn describe_since(&self, since: &str) -> String {
        let state =
            if self.is_down() { "is down".to_owned() } else { format!("has {}", self.describe_count()) };
        format!("{} {state} {since}{}", self.app.path(), prefixed(": ", self.why.as_ref()))
    }

    fn describe_lowest(&self) -> String {
        let remark = if self.majority == Majority::Kept { "" } else { " and no majority" };
        prefixed(
            ", with only ",
            self.lowest_ready.map(|ready| format!("{ready}/{} Ready{remark}", self.desired)),
        )
    }

    /// Describes a current outage, such as `0/1 Ready for 3m: CrashLoopBackOff`.
    pub fn status(&self) -> String {
        let counts = self.describe_count();
        if !self.is_notable() && self.prospect == Prospect::Starting {
            return format!("{counts}, recovering");
        }
        format!("{counts} for {}{}", whole_seconds(self.duration()), prefixed(": ", self.why.as_ref()))
    }

    /// Describes the period, such as `Deployment shop/web was down for 12s`. A gap can hide that it was a surge.
    pub fn statement(&self) -> String {
        let state = self.state();
        let (was, bound) =
            if self.is_suspected && self.is_over { ("may have been", "up to ") } else { ("was", "") };
        let mut text = format!("{} {was} {state} for {bound}{}", self.app, whole_seconds(self.duration()));
        if let Some(node) = &self.node {
            let first = self.first_node.as_ref().map(|first| format!("{first} to ")).unwrap_or_default();
            text += &format!(" (maintenance of {first}{node})");
        } else if self.is_suspected {
            text += " (cause unknown: its start was not observed)";
        }
        if self.is_over {
            return text + &self.describe_lowest();
        }
        if self.lowest_ready.is_some_and(|lowest| lowest < self.ready) {
            text += &self.describe_lowest();
        }

        text += &format!(", and was still {state} when last observed");
        if !self.is_down() {
            text += &format!(" ({}/{} Ready)", self.ready, self.desired);
        }
        text + &prefixed(": ", self.why.as_ref())
    }

    /// Returns the command that shows the reason.
    pub fn command(&self) -> String {
        let (kind, name) = match &self.pod {
            Some(pod) => ("pod".into(), &pod.name),
            None => (self.app.kind.to_lowercase(), &self.app.name),
        };
        crate::cmd!("kubectl -n {} describe {} {}", self.app.namespace, kind, name)
    }

    /// Sorts the worst first.
    fn rank(&self) -> impl Ord + use<> {
        let has_lost_all_replicas = !self.is_over && self.is_down() && self.is_replicated();
        (
            self.is_over,
            !has_lost_all_replicas,
            !self.is_down(),
            Reverse(self.prospect),
            Reverse(self.duration()),
        )
    }
}

/// Rounds down, but never to zero.
pub fn whole_seconds(duration: Duration) -> String {
    format_duration(Duration::from_secs(duration.as_secs().max(1)))
}

/// When applications were affected. An application has at most one current period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppRecord {
    /// The periods without a Ready pod that the maintenance caused.
    pub outages: Vec<AppOutage>,
    /// The periods with too few that it caused.
    pub degraded: Vec<AppOutage>,
    /// What was broken before, or broke in a pod that the maintenance did not touch.
    pub unrelated: Vec<AppOutage>,
    /// The pods without a controller that the maintenance has removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmanaged: Vec<PodKey>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_jobs: Vec<super::FailedJob>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped_jobs: Vec<super::StoppedJob>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unstable: Vec<super::UnstableApp>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forced_deletions: Vec<super::ForcedDeletion>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub load_balancers: Vec<super::BalancerOutage>,
    /// The removed pods whose application turned out not to need a replacement.
    #[serde(skip)]
    pub surplus: Unstored<BTreeSet<PodKey>>,
}

impl AppRecord {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the periods that the maintenance caused.
    pub fn caused(&self) -> impl Iterator<Item = &AppOutage> {
        self.outages.iter().chain(&self.degraded)
    }

    /// Returns what the maintenance has caused and has not recovered, worst first.
    pub fn current(&self) -> Vec<&AppOutage> {
        worst_first(self.caused().filter(|outage| !outage.is_over))
    }

    pub fn current_balancer_outages(&self) -> impl Iterator<Item = &super::BalancerOutage> {
        self.load_balancers.iter().filter(|outage| !outage.is_over)
    }

    /// Returns the failed Jobs whose work no later run has taken over.
    pub fn lasting_job_failures(&self) -> impl Iterator<Item = &super::FailedJob> {
        self.failed_jobs.iter().filter(|job| !job.has_later_run)
    }

    /// Returns what is broken for another reason, worst first.
    pub fn current_unrelated(&self) -> Vec<&AppOutage> {
        worst_first(self.unrelated.iter().filter(|outage| !outage.is_over && outage.is_notable()))
    }

    /// Returns what is broken without a known cause, and was not broken before the maintenance, worst first.
    pub fn current_unexplained(&self) -> Vec<&AppOutage> {
        let is_news = |it: &&AppOutage| it.is_suspected || (!it.is_earlier && it.is_notable());
        worst_first(self.unrelated.iter().filter(|it| !it.is_over).filter(is_news))
    }

    /// Returns the periods that a summary has to mention, worst first.
    pub fn notable(&self) -> Vec<&AppOutage> {
        let was_brief = |it: &AppOutage| it.is_over && !it.is_down() && it.duration() < POD_MOVE;
        let matters = |it: &&AppOutage| it.majority != Majority::Kept || (it.is_notable() && !was_brief(it));
        let suspected = self.unrelated.iter().filter(|outage| outage.is_suspected);
        worst_first(self.caused().chain(suspected).filter(matters))
    }

    /// Returns one statement per notable period, worst first. Many short ones of an application become one.
    pub fn statements(&self) -> Vec<String> {
        let mut statements: Vec<String> = self.unstable.iter().map(ToString::to_string).collect();
        statements.extend(self.load_balancers.iter().map(ToString::to_string));
        statements.extend(condense(&self.notable()));
        statements.extend(self.forced_deletions.iter().map(ToString::to_string));
        statements.extend(self.failed_jobs.iter().map(ToString::to_string));
        if !self.unmanaged.is_empty() {
            let pods = abbreviate(&self.unmanaged, MAX_LISTED);
            statements.push(format!("removed without a controller to recreate it: {pods}"));
        }
        statements
    }

    /// Describes what the maintenance did not cause.
    pub fn unrelated_statements(&self) -> Vec<String> {
        let notable =
            worst_first(self.unrelated.iter().filter(|outage| outage.is_notable() && !outage.is_suspected));
        let (earlier, later): (Vec<_>, Vec<_>) = notable.into_iter().partition(|outage| outage.is_earlier);
        let earlier: BTreeSet<String> = earlier.iter().map(|outage| outage.app.path()).collect();

        let mut statements = condense(&later);
        if !earlier.is_empty() {
            statements
                .push(format!("already unhealthy when first observed: {}", abbreviate(earlier, MAX_LISTED)));
        }
        statements
    }

    pub fn lists_mut(&mut self) -> [&mut Vec<AppOutage>; 3] {
        [&mut self.outages, &mut self.degraded, &mut self.unrelated]
    }

    /// Withdraws the blame for the finished periods that began between `from` and `until`, when nothing was
    /// observed. A scale-down would have left the same traces.
    pub fn withdraw_blame(&mut self, from: Stamp, until: Stamp) {
        // The timestamps of pods are rounded down.
        let is_unseen =
            |it: &mut AppOutage| it.is_over && from < it.from.plus(Duration::from_secs(1)) && it.from < until;
        let unseen = self.outages.extract_if(.., is_unseen).chain(self.degraded.extract_if(.., is_unseen));
        self.unrelated.extend(unseen.map(|it| AppOutage {
            node: None,
            displaced: 0,
            is_suspected: true,
            ..it
        }));
    }

    /// Records that the current periods have lasted until `now`.
    pub fn extend(&mut self, now: Stamp) {
        for outage in self.lists_mut().into_iter().flatten().filter(|outage| !outage.is_over) {
            outage.until = now.max(outage.from);
            let usual = if outage.prospect == Prospect::Starting { POD_MOVE } else { BLIP };
            outage.is_overdue |= outage.duration() >= usual;
        }
    }

    /// Makes `state` the current period of `app`. If that differs from the previous one, it began at `at`.
    pub(super) fn set(&mut self, app: &Application, mut state: Option<AppOutage>, at: Stamp) {
        for list in self.lists_mut() {
            let Some(index) = list.iter().rposition(|outage| !outage.is_over && outage.app == *app) else {
                continue;
            };
            let open = &mut list[index];
            if let Some(new) = state.take_if(|new| continues(open, new)) {
                *open = prolonged(open, new);
                return;
            }

            if let Some(new) = &mut state {
                new.from = at.max(open.from);
            }
            *open = AppOutage {
                until: at,
                is_over: true,
                why: None,
                pod: None,
                sign: None,
                prospect: Prospect::Starting,
                ..open.clone()
            };
            if at <= open.from {
                list.remove(index);
            }
        }

        let Some(new) = state else { return };
        let list = match &new.node {
            Some(_) if new.is_down() => &mut self.outages,
            Some(_) => &mut self.degraded,
            None => &mut self.unrelated,
        };
        list.push(new);
        super::bystanders::keep_longest(list, CAPACITY);
    }
}

/// An unbroken shortage is one period, even if other pods are missing by now, because of another node.
fn continues(open: &AppOutage, new: &AppOutage) -> bool {
    open.is_down() == new.is_down() && open.node.is_some() == new.node.is_some()
}

/// Returns the period `open` with the state `new`.
fn prolonged(open: &AppOutage, new: AppOutage) -> AppOutage {
    // An application goes down once, but each node can keep it short of pods.
    let node = if open.is_down() { open.node.clone() } else { new.node.clone() };
    let first_node = open.first_node.clone().or(open.node.clone());
    let has_regained = new.majority == Majority::Kept && open.majority != Majority::Kept;
    AppOutage {
        from: open.from,
        first_node: first_node.filter(|first| Some(first) != node.as_ref()),
        node,
        is_overdue: open.is_overdue,
        lowest_ready: open.lowest_ready.into_iter().chain(new.lowest_ready).min(),
        majority: if has_regained { Majority::Regained } else { new.majority },
        ..new
    }
}

fn worst_first<'a>(outages: impl Iterator<Item = &'a AppOutage>) -> Vec<&'a AppOutage> {
    let mut outages: Vec<&AppOutage> = outages.collect();
    outages.sort_by_key(|outage| outage.rank());
    outages
}

fn condense(outages: &[&AppOutage]) -> Vec<String> {
    let mut finished: BTreeMap<(&Application, &str), Vec<&AppOutage>> = BTreeMap::new();
    for outage in outages.iter().filter(|outage| outage.is_over) {
        finished.entry((&outage.app, outage.state())).or_default().push(outage);
    }

    let mut statements = Vec::new();
    for outage in outages {
        match finished.get(&(&outage.app, outage.state())) {
            Some(all) if outage.is_over && all.len() > 3 => {
                if all[0].from == outage.from {
                    let total = whole_seconds(all.iter().map(|it| it.duration()).sum());
                    let periods = pluralize(all.len(), "period");
                    let worst = all.iter().min_by_key(|it| (it.majority == Majority::Kept, it.lowest_ready));
                    let lowest = worst.map(|it| it.describe_lowest()).unwrap_or_default();
                    statements.push(format!(
                        "{} was {} for {total} in {periods}{lowest}",
                        outage.app,
                        outage.state()
                    ));
                }
            }
            _ => statements.push(outage.statement()),
        }
    }
    statements
}
