//! The confirmation dialog shown before a run starts: its targets, its impact and the confirmation it requires.

use super::{Choice, Confirm, Fact, FactTone, NodeSeen, Prompt, Toggle, host};
use crate::console::forecast::{DrainTally, tally};
use crate::console::model::Model;
use crate::console::phase::{SourceState, node_phase, pulse, quorum_words};
use crate::domain::access;
use crate::domain::config::DrainOptions;
use crate::domain::feed::Source;
use crate::domain::guard::{ACCEPT, AWAY, GuardInput, Request, demand, is_outage};
use crate::domain::ids::NodeName;
use crate::domain::kinds::{Kind, LockUse};
use crate::domain::lock::LockChoice;
use crate::domain::node::NodeRow;
use crate::domain::remedy::Resolution;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::RunState;
use crate::domain::text::count;
use crate::domain::time::brief;

/// Builds the request for a run of `kind` on `nodes` from the current cluster state.
pub fn request(model: &Model, kind: Kind, nodes: Vec<NodeName>, drain: DrainOptions) -> Request {
    let rules = kind.rules();
    // Without permission to use Leases, the run must proceed without the lock, which requires stronger confirmation.
    let is_unlocked = rules.goes_in_steps && access::missing_lock(&model.known.access).is_some();
    let lock = match (is_unlocked, is_alone(kind)) {
        (true, _) => LockChoice::Without,
        (false, true) => model.lock_choice,
        (false, false) => LockChoice::Take,
    };
    let blocked = rules.drains && kind != Kind::Roll && tally(model, &nodes, &drain).is_blocked();
    let roll = (kind == Kind::Roll).then(Box::default);
    // The dialog describes the outage and requires typing the context name.
    let outage = rules.reboots && nodes.iter().any(|node| is_outage(node, &model.known.cluster));
    Request { drain, blocked, lock, outage, roll, ..Request::new(kind, nodes) }
}

/// Builds the dialog for `request`. Fails if permissions, the policy or another active run prevent it.
pub fn build(model: &Model, request: Request) -> Result<Confirm, Report> {
    deny_beside_a_live_run(model, &request)?;
    if let Some(report) = access::refusal(&model.known.access, request.kind) {
        return Err(report);
    }
    let lock = foreign_lock(model, request.lock);
    let level = demand(&model.setup.policy, &request, world(model, lock.as_deref()))?;
    Ok(Confirm {
        level,
        title: title(&request),
        facts: facts(model, &request),
        choices: choices(model, &request),
        at: None,
        targets: targets(model, &request.nodes),
        notice: None,
        also: Vec::new(),
        prompt: Prompt::new(model.now),
        scroll: 0,
        earlier: None,
        request,
    })
}

/// Returns the cluster state and lock holder that the guard evaluates.
pub fn world<'m>(model: &'m Model, lock: Option<&'m str>) -> GuardInput<'m> {
    let known = &model.known;
    GuardInput { cluster: Some(&known.cluster), lock }
}

/// Describes another holder's active or abandoned maintenance lock, if it prevents a run from starting.
pub fn foreign_lock(model: &Model, choice: LockChoice) -> Option<String> {
    let lock = model.known.cluster.lock.as_ref()?;
    let is_ours = lock.run.as_ref().is_some_and(|id| model.runs.iter().any(|run| run.id == *id));
    if is_ours { None } else { lock.in_the_way(&model.setup.holder, choice, model.now) }
}

/// Records the current state of `nodes`, so that changes can be detected on submit.
pub fn targets(model: &Model, nodes: &[NodeName]) -> Vec<NodeSeen> {
    let target = |node: &NodeName| {
        let row = model.known.cluster.nodes.get(node);
        NodeSeen {
            node: node.clone(),
            uid: row.map(|row| row.uid.clone()).unwrap_or_default(),
            boot_id: row.map(|row| row.boot_id.clone()).unwrap_or_default(),
            cordoned: row.is_some_and(|row| row.cordoned),
        }
    };
    nodes.iter().map(target).collect()
}

/// Describes the first node that changed between `before` and `now`, if any.
pub fn differences(before: &[NodeSeen], now: &[NodeSeen]) -> Option<String> {
    let (old, new) = before.iter().zip(now).find(|(old, new)| old != new)?;
    let what = match (new.uid.is_empty(), old.uid == new.uid, old.boot_id == new.boot_id) {
        (true, false, _) => "is gone",
        (false, false, _) => "is another node now",
        (_, _, false) => "has rebooted",
        _ if new.cordoned => "was cordoned",
        _ => "was uncordoned",
    };
    Some(format!("{} {what}: read the question again", old.node))
}

/// Returns whether a run of this kind excludes other such runs, which limits maintenance to one node at a time. Power
/// actions are exempt because they are used to recover a stuck run.
fn is_alone(kind: Kind) -> bool {
    kind.rules().lock != LockUse::None && !kind.rules().cuts_power
}

/// Fails if `request` conflicts with an active or starting run.
pub(super) fn deny_beside_a_live_run(model: &Model, request: &Request) -> Result<(), Report> {
    let denied = |message: String, hint: String| Err(Report::new(FailureKind::Denied, message).hint(hint));
    if let Some(chosen) = &request.resolve {
        return deny_second_resolution(model, chosen);
    }
    for run in model.live_runs() {
        // Cutting the power is the remedy for a node that does not come back, whose failed run is awaiting a decision.
        if request.kind.rules().cuts_power && run.state == RunState::Failed {
            continue;
        }
        if let Some(node) = request.nodes.iter().find(|node| run.nodes.contains(node)) {
            let message = format!("{} {node} is denied: {} {} uses it", request.kind, run.kind, run.op);
            return denied(message, "finish or abort that run first".to_owned());
        }
        if is_alone(run.kind) && is_alone(request.kind) {
            let node = run.nodes.first().map_or("", NodeName::as_str);
            let message = format!("{} is denied: {} {} of {node} still runs", request.kind, run.kind, run.op);
            return denied(message, "one node at a time: finish or abort that run first".to_owned());
        }
    }
    match model.starting.iter().find(|(_, other)| is_alone(other.kind) && is_alone(request.kind)) {
        Some((op, other)) => denied(
            format!("{} is denied: {} {op} is just starting", request.kind, other.kind),
            "look at its steps".to_owned(),
        ),
        None => Ok(()),
    }
}

/// Fails if another resolution is working on the same PDB. A resolution may run concurrently with the run that it
/// unblocks.
fn deny_second_resolution(model: &Model, chosen: &Resolution) -> Result<(), Report> {
    let is_same =
        |other: &Option<Resolution>| other.as_ref().is_some_and(|other| other.budget == chosen.budget);
    let live = model.live_runs().find(|run| is_same(&run.resolve)).map(|run| run.op);
    let starting = model.starting.iter().find(|(_, request)| is_same(&request.resolve)).map(|(op, _)| *op);
    match live.or(starting) {
        None => Ok(()),
        Some(op) => Err(Report::new(
            FailureKind::Denied,
            format!("resolve is denied: resolve {op} works on {}", chosen.budget),
        )
        .hint("let it end, or abort it first")),
    }
}

fn title(request: &Request) -> String {
    if request.resolve.is_some() {
        return super::resolve::title(request);
    }
    if request.roll.is_some() {
        return super::roll::title(request);
    }
    let asks = request.kind.rules().asks;
    match request.nodes.as_slice() {
        [] => format!("{asks}?"),
        [one] => format!("{asks} {one}?"),
        many => format!("{asks} {}?", count(many.len(), "node")),
    }
}

fn consequence(request: &Request) -> Fact {
    Fact::plain("impact", request.kind.rules().consequence)
}

type KindFacts = fn(&Model, &Request, &DrainTally, &mut Vec<Fact>);

/// The fact builders for each kind of run. Other kinds show only their impact.
const FACTS: [(Kind, KindFacts); 11] = [
    (Kind::Cordon, cordon_facts),
    (Kind::Uncordon, uncordon_facts),
    (Kind::Drain, drain_facts),
    (Kind::Reboot, reboot_facts),
    (Kind::Roll, |model, request, _, facts| facts.extend(super::roll::facts(model, request))),
    (Kind::PowerCycle, |model, request, _, facts| facts.extend(host::power_facts(model, request))),
    (Kind::PowerOff, |model, request, _, facts| facts.extend(host::power_facts(model, request))),
    (Kind::Replace, |model, request, _, facts| facts.extend(super::loss::facts(model, request))),
    (Kind::Snapshot, snapshot_facts),
    (Kind::Unlock, unlock_facts),
    (Kind::Resolve, |model, request, _, facts| facts.extend(super::resolve::facts(model, request))),
];

fn facts(model: &Model, request: &Request) -> Vec<Fact> {
    let mut facts: Vec<Fact> = Vec::new();
    // A roll lists its nodes by group instead.
    let named = if request.kind == Kind::Roll { &[][..] } else { request.nodes.as_slice() };
    for (at, node) in named.iter().enumerate() {
        facts.push(Fact::plain(if at == 0 { "node" } else { "" }, object(model, node)));
    }
    let tally = tally(model, named, &request.drain);
    match FACTS.iter().find(|(kind, _)| *kind == request.kind) {
        Some((_, tell)) => tell(model, request, &tally, &mut facts),
        None => facts.push(consequence(request)),
    }
    facts.extend(staleness(model).filter(|_| request.kind.rules().changes_cluster));
    if let Some(lock) = &model.known.cluster.lock
        && foreign_lock(model, request.lock).is_none()
        && request.kind.rules().lock != LockUse::None
    {
        let does = if request.lock == LockChoice::Adopt { "is taken over" } else { "was left behind" };
        let words = format!("the maintenance lock {does}: {}", lock.words(model.now));
        facts.push(Fact::toned(FactTone::Attention, "lock", words));
    }
    facts.push(Fact::toned(FactTone::Dim, "command", command(request)));
    facts
}

fn staleness(model: &Model) -> Option<Fact> {
    let words = match pulse(model, Source::Api) {
        SourceState::Live(_) => return None,
        SourceState::Delayed(age) | SourceState::Lost(Some(age)) => {
            format!("The API does not answer; this is {} old", brief(age))
        }
        SourceState::Absent | SourceState::Connecting | SourceState::Lost(None) => {
            "the API has not answered yet".to_owned()
        }
    };
    Some(Fact::toned(FactTone::Bad, "old data", words))
}

/// Summarizes a node, as in `cp-1: control-plane, Ready, etcd leader, 14 pods, booted 9d ago`.
fn object(model: &Model, node: &NodeName) -> String {
    let Some(row) = model.known.cluster.nodes.get(node) else { return format!("{node}: not loaded yet") };
    let mut parts = vec![row.roles.join("+"), node_phase(model, row).word().to_owned()];
    if let Some(member) = model.known.cluster.etcd.as_ref().and_then(|etcd| etcd.on_node(node)) {
        parts.push(if member.is_leader() { "etcd leader" } else { "etcd member" }.to_owned());
    }
    if let Some(pods) = crate::console::panes::pods_on(model, node) {
        parts.push(count(pods, "pod"));
    }
    if let Some(booted) = crate::console::phase::booted(model, row) {
        parts.push(format!("booted {} ago", brief(model.now.since(booted))));
    }
    parts.retain(|part| !part.is_empty());
    format!("{node}: {}", parts.join(", "))
}

fn already(model: &Model, request: &Request, is_so: impl Fn(&NodeRow) -> bool) -> usize {
    request
        .nodes
        .iter()
        .filter_map(|node| model.known.cluster.nodes.get(node))
        .filter(|row| is_so(row))
        .count()
}

fn cordon_facts(model: &Model, request: &Request, _: &DrainTally, facts: &mut Vec<Fact>) {
    match already(model, request, |row| row.cordoned) {
        0 => {}
        done => {
            facts.push(Fact::toned(FactTone::Attention, "", format!("{done} cordoned already")));
        }
    }
    facts.push(consequence(request));
    facts.extend(request.nodes.iter().flat_map(|node| etcd_facts(model, node)));
}

fn uncordon_facts(model: &Model, request: &Request, _: &DrainTally, facts: &mut Vec<Fact>) {
    for row in request.nodes.iter().filter_map(|node| model.known.cluster.nodes.get(node)) {
        if let Some(note) = &row.cordon {
            let since = note
                .since
                .map(|since| format!(", {} ago", brief(model.now.since(since))))
                .unwrap_or_default();
            let why = note.reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            let words = format!("{} was cordoned by {}{since}{why}", row.name, note.holder);
            facts.push(Fact::toned(FactTone::Attention, "cordoned", words));
        } else if !row.cordoned {
            facts.push(Fact::toned(FactTone::Attention, "", format!("{} is schedulable already", row.name)));
        }
        for mark in row.foreign_locks.iter().filter(|mark| mark.meaning.is_in_use()) {
            facts.push(Fact::toned(FactTone::Attention, "in use", format!("{}: {mark}", row.name)));
        }
    }
    facts.push(consequence(request));
}

fn drain_facts(model: &Model, request: &Request, tally: &DrainTally, facts: &mut Vec<Fact>) {
    facts.push(tally.count());
    facts.extend(tally.verdict());
    let is_cordoned = |node: &&NodeName| model.known.cluster.nodes.get(*node).is_some_and(|row| row.cordoned);
    let (before, open): (Vec<&NodeName>, Vec<&NodeName>) = request.nodes.iter().partition(is_cordoned);
    let names =
        |nodes: Vec<&NodeName>| nodes.into_iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
    let mut words = Vec::new();
    if !open.is_empty() {
        let (it, stays) = if open.len() == 1 { ("it", "it stays") } else { ("them", "they stay") };
        words.push(format!("Cordons {it} first; {stays} cordoned if the drain fails"));
    }
    if !before.is_empty() {
        let (is, stays) = if before.len() == 1 { ("is", "stays") } else { ("are", "stay") };
        words.push(format!("{} {is} cordoned already and {stays} so", names(before)));
    }
    facts.push(Fact::plain("", words.join("; ")));
    if request.drain.disable_eviction {
        facts.push(Fact::toned(
            FactTone::Bad,
            "",
            "Pods are deleted, not evicted: budgets do not protect them",
        ));
    }
    facts.extend(request.nodes.iter().flat_map(|node| etcd_facts(model, node)));
    facts.extend(tally.obstacles());
}

fn reboot_facts(model: &Model, request: &Request, tally: &DrainTally, facts: &mut Vec<Fact>) {
    facts.push(tally.count());
    facts.extend(tally.verdict());
    facts.push(Fact::plain("", request.kind.rules().consequence));
    facts.extend(request.nodes.iter().filter_map(|node| host::away_facts(model, node)));
    facts.extend(outage(request));
    if let (LockChoice::Without, Some(why)) = (request.lock, access::missing_lock(&model.known.access)) {
        let words = format!("Runs WITHOUT the maintenance lock ({why}): others may start maintenance too");
        facts.push(Fact::toned(FactTone::Bad, "unlocked", words));
    }
    facts.extend(request.nodes.iter().flat_map(|node| etcd_facts(model, node)));
    facts.extend(tally.obstacles());
}

/// Returns a warning if the request causes a control-plane outage.
pub(super) fn outage(request: &Request) -> Option<Fact> {
    let node = if request.nodes.len() == 1 { "it" } else { "a control-plane node" };
    request.outage.then(|| Fact::toned(FactTone::Bad, "outage", format!("until {node} is back {AWAY}")))
}

/// Describes the effect on the control plane: other nodes that are down, and the quorum without this node.
fn etcd_facts(model: &Model, node: &NodeName) -> Vec<Fact> {
    let mut facts: Vec<Fact> = away(model, node).into_iter().collect();
    let known = &model.known;
    let is_control_plane = known.cluster.nodes.get(node).is_none_or(NodeRow::is_control_plane);
    match known.cluster.etcd.as_ref().filter(|etcd| etcd.quorum().is_some()) {
        Some(etcd) => {
            let without = etcd.clusters().filter_map(|cluster| {
                let (member, quorum) = (cluster.on_node(node)?, cluster.quorum()?);
                let left = quorum.left_without(member);
                Some(format!("{left} of {}, {} needed", quorum.voters, quorum.needed()))
            });
            let without: Vec<String> = without.collect();
            if without.is_empty() {
                return facts;
            }
            let known = quorum_words(model).unwrap_or_default();
            let words = format!("{known}; without {node}: {}", without.join("; "));
            facts.push(Fact::plain("quorum", words));
        }
        None if is_control_plane => {
            let words = "etcd is not loaded yet; the run waits for it";
            facts.push(Fact::toned(FactTone::Attention, "quorum", words));
        }
        None => {}
    }
    facts
}

/// Returns a warning if `node` is a control-plane node and another one is not Ready.
pub fn away(model: &Model, node: &NodeName) -> Option<Fact> {
    let nodes = &model.known.cluster.nodes;
    nodes.get(node).filter(|row| row.is_control_plane())?;
    let is_away = |row: &&NodeRow| row.name != *node && row.is_control_plane() && !row.is_ready();
    let others: Vec<&str> = nodes.values().filter(is_away).map(|row| row.name.as_str()).collect();
    (!others.is_empty()).then(|| {
        let words = format!("another control-plane node is down: {}", others.join(", "));
        Fact::toned(FactTone::Bad, "careful", words)
    })
}

fn unlock_facts(model: &Model, request: &Request, _: &DrainTally, facts: &mut Vec<Fact>) {
    let held = model.known.cluster.lock.as_ref().map_or("nobody".to_owned(), |lock| lock.words(model.now));
    facts.push(Fact::plain("held by", held));
    facts.push(consequence(request));
}

fn snapshot_facts(model: &Model, request: &Request, _: &DrainTally, facts: &mut Vec<Fact>) {
    let etcd = model.known.cluster.etcd.as_ref();
    let size = etcd.and_then(|etcd| {
        etcd.members.iter().filter_map(|member| member.status.as_ref()).map(|s| s.db_size).max()
    });
    let size = size
        .map_or("of unknown size".to_owned(), |size| format!("about {}", crate::domain::text::bytes(size)));
    facts.push(Fact::plain("reads", format!("all of etcd from one healthy member, {size}")));
    facts.push(consequence(request));
}

fn command(request: &Request) -> String {
    let rules = request.kind.rules();
    let mut words = match (&request.resolve, &request.roll) {
        (Some(_), _) => return super::resolve::command(request),
        (_, Some(_)) => super::roll::command(request),
        _ => {
            let objects = request.nodes.iter().map(NodeName::as_str).chain(request.to.as_deref());
            crate::domain::command::render(
                &format!("{} {{}}", rules.command),
                &[crate::domain::command::Argument::list(objects)],
            )
        }
    };
    if rules.drains {
        words.push_str(&request.drain.flags());
    }
    if request.outage {
        words.push_str(&format!(" {ACCEPT}"));
    }
    words
}

fn choices(model: &Model, request: &Request) -> Vec<Choice> {
    if !request.kind.rules().drains || request.roll.is_some() {
        return Vec::new();
    }
    let drain = &request.drain;
    let tally = tally(model, &request.nodes, drain);
    [
        (Toggle::IgnoreDaemonsets, "--ignore-daemonsets", drain.ignore_daemonsets),
        (Toggle::DeleteEmptydirData, "--delete-emptydir-data", drain.delete_emptydir_data),
        (Toggle::Force, "--force", drain.force),
        (Toggle::DisableEviction, "--disable-eviction", drain.disable_eviction),
    ]
    .into_iter()
    .map(|(toggle, flag, on)| {
        let is_needed = tally.needed.contains(&toggle);
        let words = format!("{}{}", if is_needed { "needed: " } else { "" }, tally.words_for(toggle));
        Choice { toggle, flag: flag.to_owned(), words, on, is_needed }
    })
    .collect()
}

/// Rebuilds the dialog with one option toggled. Because its text changes, the arming delay restarts.
pub fn toggled(model: &Model, confirm: &Confirm, toggle: Toggle) -> Result<Confirm, Report> {
    let mut drain = confirm.request.drain.clone();
    let switch = match toggle {
        Toggle::SkipPods => return Ok(confirm.clone()),
        Toggle::IgnoreDaemonsets => &mut drain.ignore_daemonsets,
        Toggle::DeleteEmptydirData => &mut drain.delete_emptydir_data,
        Toggle::Force => &mut drain.force,
        Toggle::DisableEviction => &mut drain.disable_eviction,
    };
    *switch = !*switch;
    let asked = &confirm.request;
    let request = request(model, asked.kind, asked.nodes.clone(), drain);
    let fresh = build(model, Request { lock: asked.lock, ..request })?;
    Ok(Confirm { at: confirm.at, ..fresh })
}
