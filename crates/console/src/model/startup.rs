//! Keeps the startup chains of unhealthy nodes current, and selects the node whose cause a key opens.

use super::{Model, Pane};
use crate::dialogs::Dialog;
use crate::pages::state::{Page, Subject};
use crate::status::alarm::problems;
use crate::status::phase::source_state;
use crate::update::msg::Effect;
use crate::widgets::cell::{Cell, Tone};
use crate::widgets::glyph::Glyphs;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::health::assessment::Problem;
use pitstop_domain::health::startup::{HostLogLines, Link, LinkState, StartupChain};
use pitstop_domain::{NodeName, RunView, Source, Stamp, StepKind, StepView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most hosts that are read at the same time.
const MAX_TRACED: usize = 4;
const INTERVAL: Duration = Duration::from_secs(5);
/// Hosts log refused logins and refused sudo commands, and some ban the client.
const INTERVAL_AFTER_REFUSAL: Duration = Duration::from_mins(5);
/// After this time, a request counts as lost.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Startups {
    pub chains: BTreeMap<NodeName, StartupChain>,
    /// When each host is to be read next.
    due: BTreeMap<NodeName, Stamp>,
}

impl Startups {
    pub fn broken(&self, node: &NodeName) -> Option<&Link> {
        self.chains.get(node)?.broken()
    }

    pub fn store(&mut self, node: NodeName, chain: StartupChain, now: Stamp) {
        let Some(due) = self.due.get_mut(&node) else { return };
        let was_refused = |chain: &StartupChain| {
            chain.unreadable.as_ref().is_some_and(|failure| !failure.kind.is_transient())
        };
        let is_refused = was_refused(&chain);
        let interval = match (is_refused, chain.broken()) {
            (false, _) => INTERVAL,
            // The banner shows a broken link, so a repair must not go unnoticed for long.
            (true, Some(_)) => INTERVAL * 4,
            // A host also refuses logins while it boots or shuts down.
            (true, None) if !self.chains.get(&node).is_some_and(was_refused) => INTERVAL * 6,
            (true, None) => INTERVAL_AFTER_REFUSAL,
        };
        *due = now.plus(interval);
        self.chains.insert(node, chain);
    }

    /// Makes every host due.
    pub fn expire(&mut self) {
        self.due.clear();
    }
}

pub fn has_ssh(model: &Model, node: &NodeName) -> bool {
    source_state(model, Source::Ssh) != SourceState::Absent
        && model.known.cluster.nodes.get(node).is_some_and(|row| row.platform().is_none())
}

/// Returns the node whose host has responded in its new boot, while `run` waits for it.
fn awaited_node(run: &RunView) -> Option<&NodeName> {
    let view = run.steps.get(run.current()?).filter(|view| view.step.kind == StepKind::Back)?;
    view.step.node.as_ref().filter(|_| view.progress.as_ref().is_some_and(|progress| progress.is_host_up))
}

/// Returns the nodes that are worth reading, the most important first.
fn suspects(model: &Model) -> Vec<NodeName> {
    let shown = model.dialogs.iter().filter_map(|dialog| match dialog {
        Dialog::Page(Page { subject: Subject::Startup(node) | Subject::HostLog(node, _), .. }) => {
            Some(node.clone())
        }
        Dialog::Page(Page { subject: Subject::Evidence(open), .. }) if open.targets.pod.is_none() => {
            open.targets.node.clone()
        }
        _ => None,
    });
    let awaited =
        model.live_runs().flat_map(crate::status::service::with_node_runs).filter_map(awaited_node).cloned();

    // While a run waits for a host to boot, another connection attempt would only hold up its own.
    let is_booting = |node: &NodeName| {
        model.known.cluster.nodes.get(node).is_some_and(|row| {
            matches!(
                crate::status::phase::node_phase(model, row),
                crate::status::phase::NodePhase::Rebooting(_)
            )
        })
    };

    let unhealthy = problems(model)
        .into_iter()
        .flat_map(|problem| problem.nodes.into_iter().take(MAX_TRACED))
        .filter(|node| !is_booting(node));

    // The node looks healthy, but only its kubelet's log says why a pod gets no sandbox.
    let harms = crate::status::harm::current(model).into_iter().filter(|harm| harm.is_alarm());
    let pods = harms.filter_map(|harm| model.known.cluster.pods().rows().get(harm.outage.pod.as_ref()?));
    let without_sandbox = pods.filter(|pod| pod.has_lost_sandbox).filter_map(|pod| pod.node.clone());

    let mut nodes = Vec::new();
    for node in shown.chain(awaited).chain(unhealthy).chain(without_sandbox) {
        if nodes.len() < MAX_TRACED && !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes
}

/// Forgets the nodes that have recovered, and requests the chains that are due.
pub fn refresh(model: &mut Model) -> Vec<Effect> {
    let mut nodes = suspects(model);
    nodes.retain(|node| has_ssh(model, node));

    // A chain is a few seconds old, and the Ready condition lags behind the heartbeats.
    for node in &nodes {
        let row = model.known.cluster.nodes.get(node);
        if row.is_some_and(|row| {
            !row.is_ready() || crate::status::phase::overdue_heartbeat_age(model, row).is_some()
        }) && let Some(chain) = model.known.startups.chains.get_mut(node)
        {
            chain.doubt_readiness();
        }
    }

    let Startups { chains, due } = &mut model.known.startups;
    chains.retain(|node, _| nodes.contains(node));
    due.retain(|node, _| nodes.contains(node));
    nodes.retain(|node| due.get(node).is_none_or(|due| *due <= model.now));
    due.extend(nodes.iter().map(|node| (node.clone(), model.now.plus(REQUEST_TIMEOUT))));
    nodes.into_iter().map(Effect::Trace).collect()
}

/// Returns the node of the selected row or member, or of the open run.
pub fn selected_node(model: &Model) -> Option<&NodeName> {
    match model.focus {
        Pane::Nodes => model.lists.nodes.selected.as_ref(),
        Pane::Etcd => model
            .known
            .cluster
            .etcd
            .as_ref()?
            .all_members()
            .find(|member| Some(member.id) == model.lists.etcd.selected)?
            .node
            .as_ref(),
        Pane::Run => crate::status::service::with_node_runs(model.open_run()?).find_map(RunView::single_node),
        Pane::Budgets | Pane::Log | Pane::WatchedUpdate => None,
    }
}

/// Returns the selected node if it is unhealthy, or else the node of the most serious problem.
pub fn node_to_explain(model: &Model) -> Option<NodeName> {
    let startups = &model.known.startups;
    let unhealthy: Vec<NodeName> =
        problems(model).into_iter().filter(Problem::is_alarm).flat_map(|problem| problem.nodes).collect();
    let is_unhealthy = |node: &&NodeName| {
        unhealthy.contains(node)
            || startups.chains.contains_key(*node)
            || model.known.cluster.nodes.get(*node).is_some_and(|row| !row.is_ready())
    };
    let broken = unhealthy.iter().find(|node| startups.broken(node).is_some());
    selected_node(model).filter(is_unhealthy).or(broken).or(unhealthy.first()).cloned()
}

/// Renders the links on one line, such as `✓ host ─ ✗ kubelet ─ · Ready`.
pub fn chain_cell(glyphs: &Glyphs, chain: &StartupChain) -> Cell {
    links_cell(glyphs, chain.links.iter().map(|link| (link.name.as_str(), link.state)))
}

/// Renders the components that a boot has to start, for as long as their host cannot be read.
pub fn boot_cell(model: &Model, view: &StepView) -> Option<Cell> {
    let node =
        view.step.node.as_ref().filter(|_| matches!(view.step.kind, StepKind::Down | StepKind::Back))?;
    let cluster = &model.known.cluster;
    let row = cluster.nodes.get(node)?;
    let is_host_up = view.progress.as_ref().is_some_and(|progress| progress.is_host_up);

    let mut awaited = vec!["runtime", "kubelet"];
    if cluster.etcd.as_ref().is_some_and(|etcd| etcd.member_on(node).is_some()) {
        awaited.push("etcd");
    }
    if row.is_control_plane() {
        awaited.push("API server");
    }
    awaited.push("Ready");

    let host = ("host", if is_host_up { LinkState::Up } else { LinkState::Waiting });
    let others = awaited.into_iter().map(|name| (name, LinkState::Waiting));
    Some(links_cell(model.glyphs(), std::iter::once(host).chain(others)))
}

fn links_cell<'a>(glyphs: &Glyphs, links: impl Iterator<Item = (&'a str, LinkState)>) -> Cell {
    let link = |(name, state): (&str, LinkState)| {
        let (tone, glyph) = match state {
            LinkState::Up => (Tone::Good, glyphs.done),
            LinkState::Waiting => (Tone::Muted, glyphs.pending),
            LinkState::Broken => (Tone::Bad, glyphs.bad),
            LinkState::Unknown => (Tone::Unknown, glyphs.unknown),
        };
        crate::widgets::cell::StatusBadge::new(glyph, name, tone).cell()
    };
    links.map(link).collect::<Vec<_>>().join(&(Tone::Faint, format!(" {} ", glyphs.rule)))
}

/// Returns the lines below the chain: the first link that is not up, and the evidence.
pub fn explanation(chain: &StartupChain) -> Vec<(Tone, String)> {
    let Some(link) = chain.focus() else { return Vec::new() };
    let tone = if link.state == LinkState::Broken { Tone::Bad } else { Tone::Muted };
    [vec![(tone, link.text.clone())], evidence(chain)].concat()
}

pub fn evidence(chain: &StartupChain) -> Vec<(Tone, String)> {
    let log = HostLogLines::reveal(&chain.errors).iter().cloned();
    let mut lines: Vec<_> = chain.describe_host().into_iter().map(|line| (Tone::Warn, line)).collect();
    if chain.is_unexplained() {
        let tail = if chain.errors.is_empty() { "" } else { ", which ends with:" };
        lines.push((Tone::Muted, format!("No error was recognized in its log{tail}")));
        lines.extend(log.map(|line| (Tone::Muted, line)));
    } else {
        let after_cause = usize::from(chain.cause().is_some());
        lines.splice(after_cause..after_cause, log.map(|line| (Tone::Strong, line)));
    }
    lines.extend(chain.unreadable.iter().map(|failure| (Tone::Warn, failure.to_line())));
    lines
}
