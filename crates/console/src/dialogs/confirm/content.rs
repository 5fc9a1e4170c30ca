//! Builds the dialog for a request: its targets, its impact and the confirmation that it needs.

use super::forecast::{DrainSummary, finishing_wait, summarize_drain, summarize_power_cut};
use super::{Choice, ConfirmDialog, NodeSnapshot, Toggle, decisions, host};
use crate::dialogs::etcd_facts;
use crate::dialogs::prompt::Prompt;
use crate::model::Model;
use crate::status::no_etcd::{NoEtcd, has_no_members};
use crate::status::phase::{describe_quorum, node_phase, source_state};
use crate::widgets::fact::{COMMAND, Fact, FactTone, IMPACT, TARGET};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::health::assessment::{Problem, ProblemKind};
use pitstop_domain::run::access;
use pitstop_domain::run::guard::{ACCEPT_OUTAGE_FLAG, OUTAGE_IMPACT, causes_outage, required_level};
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::run::summary::Consent;
use pitstop_domain::{
    DrainOptions, Failure, FailureKind, GuardInput, LockChoice, LockUse, NodeName, NodeRow, Request,
    Resolution, RunState, RunView, Source,
};

/// Builds the request for a run of `kind` on `nodes` from the current cluster state.
pub fn build_request(model: &Model, kind: Kind, nodes: Vec<NodeName>, drain: DrainOptions) -> Request {
    let rules = kind.rules();
    // Without permission to use Leases, the run must proceed without the lock, which requires stronger
    // confirmation.
    let is_unlocked = rules.confirms_each_step && access::lock_denial_reason(&model.known.access).is_some();
    let lock = match (is_unlocked, is_exclusive(kind)) {
        (true, _) => LockChoice::Without,
        (false, true) => model.lock_choice,
        (false, false) => LockChoice::Take,
    };
    let roll = (kind == Kind::Roll).then(Box::default);
    // The dialog describes the outage and requires typing the context name.
    let outage = rules.reboots && nodes.iter().any(|node| causes_outage(node, &model.known.cluster));
    Request { drain, lock, outage, roll, ..Request::new(kind, nodes) }
}

/// Builds the dialog for `request`, which it marks as blocked if the drain forecast finds an obstacle.
///
/// Fails if permissions, the policy or another active run prevent it.
pub fn build(model: &Model, mut request: Request) -> Result<ConfirmDialog, Failure> {
    deny_conflicting_run(model, &request)?;
    if let Some(failure) = access::denial_failure(&model.known.access, request.kind) {
        return Err(failure);
    }

    let mut tally = match &request.roll {
        Some(roll) => super::roll::summarize(model, &request, roll),
        None if request.kind.rules().cuts_power => summarize_power_cut(model, &request.nodes, &request.drain),
        None => summarize_drain(model, listed_nodes(&request), &request.drain),
    };
    if (request.kind.rules().drains || request.kind.rules().cuts_power) && request.resolve.is_none() {
        decisions::drop_outdated(&tally.decisions, &mut request);
    }
    tally.undecided = decisions::choices(&tally.decisions, &request).iter().filter(|it| it.is_needed).count();

    // A roll checks each node again before it starts that node.
    request.blocked |= request.kind.rules().drains && request.roll.is_none() && tally.is_blocked();

    let lock = foreign_lock(model, request.lock);
    let level = required_level(&model.setup.policy, &request, guard_input(model, lock.as_deref()))?;
    Ok(ConfirmDialog {
        short_name: super::short_name::find(model, &level),
        level,
        title: title(&request),
        headlines: if request.kind.rules().drains && request.resolve.is_none() {
            tally.headlines()
        } else {
            Vec::new()
        },
        facts: facts(model, &request, &tally),
        choices: choices(model, &request, &tally),
        at: None,
        targets: capture_targets(model, &request.nodes),
        notice: None,
        also: Vec::new(),
        prompt: Prompt::new(model.now),
        scroll: 0,
        earlier: None,
        request,
    })
}

/// Returns the cluster state and lock holder that the guard evaluates.
pub fn guard_input<'m>(model: &'m Model, lock: Option<&'m str>) -> GuardInput<'m> {
    let observed = &model.known;
    GuardInput { cluster: Some(&observed.cluster), lock }
}

/// Describes another holder's active or abandoned maintenance lock, if it prevents a run from starting.
pub fn foreign_lock(model: &Model, choice: LockChoice) -> Option<String> {
    let lock = model.known.cluster.lock.as_ref()?;
    // A detached run shares its lock with this console's remedies for as long as it takes commands.
    let shares_lock =
        |run: &&RunView| run.contact.is_none() || run.ended.is_none() && run.degraded_contact().is_none();
    let is_ours = model.runs.iter().filter(shares_lock).any(|run| lock.run.as_ref() == Some(&run.id));
    if is_ours { None } else { lock.conflict(&model.setup.holder, choice, model.now) }
}

/// Records the current state of `nodes`, so that changes can be detected on submit.
pub fn capture_targets(model: &Model, nodes: &[NodeName]) -> Vec<NodeSnapshot> {
    let target = |node: &NodeName| {
        let row = model.known.cluster.nodes.get(node);
        NodeSnapshot {
            node: node.clone(),
            uid: row.map(|row| row.uid.clone()).unwrap_or_default(),
            boot_id: row.map(|row| row.boot_id.clone()).unwrap_or_default(),
            cordoned: row.is_some_and(|row| row.cordoned),
        }
    };
    nodes.iter().map(target).collect()
}

/// Describes the first node that changed between `before` and `now`, if any.
pub fn describe_target_change(before: &[NodeSnapshot], now: &[NodeSnapshot]) -> Option<String> {
    let (old, new) = before.iter().zip(now).find(|(old, new)| old != new)?;
    let change = match (new.uid.is_empty(), old.uid == new.uid, old.boot_id == new.boot_id) {
        (true, false, _) => "was deleted",
        (false, false, _) => "was replaced",
        (_, _, false) => "has rebooted",
        _ if new.cordoned => "was cordoned",
        _ => "was uncordoned",
    };
    Some(format!("{} {change}; review and confirm again", old.node))
}

/// Returns whether a run of this kind excludes other such runs, which limits maintenance to one node at a
/// time. Power actions are exempt because they are used to recover a stuck run.
fn is_exclusive(kind: Kind) -> bool {
    kind.rules().lock != LockUse::None && !kind.rules().cuts_power
}

/// Fails if `request` conflicts with an active or starting run.
pub(super) fn deny_conflicting_run(model: &Model, request: &Request) -> Result<(), Failure> {
    let denied =
        |message: String, hint: String| Err(Failure::new(FailureKind::Denied, message).with_hint(hint));
    if let Some(resolution) = &request.resolve {
        return deny_second_resolution(model, resolution);
    }

    for run in model.live_runs() {
        // Cutting the power is the remedy for a node that does not come back, whose failed run is awaiting a
        // decision.
        if request.kind.rules().cuts_power && run.state == RunState::Failed {
            continue;
        }
        if let Some(node) = request.nodes.iter().find(|node| run.nodes.contains(node)) {
            let message = format!("cannot {} {node}: in use by {} {}", request.kind, run.kind, run.op);
            return denied(message, "finish or abort that run first".to_owned());
        }

        if is_exclusive(run.kind) && is_exclusive(request.kind) {
            let node = run.nodes.first().map_or("", NodeName::as_str);
            let message =
                format!("cannot start {}: {} {} is still running on {node}", request.kind, run.kind, run.op);
            return denied(message, "only one node at a time; finish or abort that run first".to_owned());
        }
    }

    match model.starting.iter().find(|(_, other)| is_exclusive(other.kind) && is_exclusive(request.kind)) {
        Some((op, other)) => denied(
            format!("cannot start {}: {} {op} is starting", request.kind, other.kind),
            "check that run's steps".to_owned(),
        ),
        None => Ok(()),
    }
}

/// Fails if another resolution is working on the same PDB. A resolution may run concurrently with the run
/// that it unblocks.
fn deny_second_resolution(model: &Model, resolution: &Resolution) -> Result<(), Failure> {
    let is_same =
        |other: &Option<Resolution>| other.as_ref().is_some_and(|other| other.budget == resolution.budget);
    let live = model.live_runs().find(|run| is_same(&run.resolve)).map(|run| run.op);
    let starting = model.starting.iter().find(|(_, request)| is_same(&request.resolve)).map(|(op, _)| *op);
    match live.or(starting) {
        None => Ok(()),
        Some(op) => Err(Failure::new(
            FailureKind::Denied,
            format!("resolve {op} is already in progress for PDB {}", resolution.budget),
        )
        .with_hint("wait for it to finish, or abort it")),
    }
}

fn title(request: &Request) -> String {
    if request.resolve.is_some() {
        return super::resolve::title(request);
    }
    if request.roll.is_some() {
        return super::roll::title(request);
    }
    let verb = request.kind.rules().prompt;
    match request.nodes.as_slice() {
        [] => format!("{verb}?"),
        [node] if request.kind.rules().cuts_power => format!("{verb} {node} now?"),
        [node] => format!("{verb} {node}?"),
        nodes => format!("{verb} {}?", pluralize(nodes.len(), "node")),
    }
}

fn impact_fact(request: &Request) -> Fact {
    Fact::plain(IMPACT, request.kind.rules().consequence)
}

type KindFacts = fn(&Model, &Request, &DrainSummary, &mut Vec<Fact>);

/// The fact builders for each kind of run. Other kinds show only their impact.
const FACT_BUILDERS: [(Kind, KindFacts); 12] = [
    (Kind::Cordon, cordon_facts),
    (Kind::Uncordon, uncordon_facts),
    (Kind::Drain, drain_facts),
    (Kind::Reboot, reboot_facts),
    (Kind::Roll, |model, request, tally, facts| facts.extend(super::roll::facts(model, request, tally))),
    (Kind::PowerCycle, power_facts),
    (Kind::PowerOff, power_facts),
    (Kind::Replace, |model, request, _, facts| facts.extend(super::replace::facts(model, request))),
    (Kind::Snapshot, snapshot_facts),
    (Kind::Defrag, defrag_facts),
    (Kind::Unlock, unlock_facts),
    (Kind::Resolve, |model, request, _, facts| facts.extend(super::resolve::facts(model, request))),
];

/// Returns the nodes that the dialog lists one by one. A roll lists its nodes by group instead.
fn listed_nodes(request: &Request) -> &[NodeName] {
    if request.roll.is_some() || request.kind == Kind::Query { &[] } else { &request.nodes }
}

fn facts(model: &Model, request: &Request, tally: &DrainSummary) -> Vec<Fact> {
    let mut facts: Vec<Fact> = Vec::new();
    for (index, node) in listed_nodes(request).iter().enumerate() {
        facts.push(Fact::plain(if index == 0 { TARGET } else { "" }, summarize_node(model, node)));
    }
    match FACT_BUILDERS.iter().find(|(kind, _)| *kind == request.kind) {
        Some((_, add_facts)) => add_facts(model, request, tally, &mut facts),
        None => facts.push(impact_fact(request)),
    }
    facts.extend(stale_data_fact(model).filter(|_| request.kind.rules().changes_cluster));

    if let Some(lock) = &model.known.cluster.lock
        && foreign_lock(model, request.lock).is_none()
        && request.kind.rules().lock != LockUse::None
    {
        let state = if request.lock == LockChoice::Adopt { "will be taken over" } else { "is stale" };
        let text = format!("the maintenance lock {state}: {}", lock.describe(model.now));
        facts.push(Fact::with_tone(FactTone::Attention, "lock", text));
    }

    if request.kind != Kind::Query {
        facts.push(Fact::with_tone(FactTone::Dim, COMMAND, equivalent_command(model, request, tally)));
    }
    facts
}

fn stale_data_fact(model: &Model) -> Option<Fact> {
    let text = match source_state(model, Source::Api) {
        SourceState::Live(_) => return None,
        SourceState::Delayed(age) | SourceState::Lost(Some(age)) => {
            format!("API server not responding; data is {} old", format_duration(age))
        }
        SourceState::Absent | SourceState::Connecting | SourceState::Lost(None) => {
            "no response from the API server yet".to_owned()
        }
    };
    Some(Fact::with_tone(FactTone::Bad, "stale", text))
}

/// Summarizes a node, as in `cp-1: control-plane, Ready, etcd leader, 14 pods, booted 9d ago`.
fn summarize_node(model: &Model, node: &NodeName) -> String {
    let Some(row) = model.known.cluster.nodes.get(node) else { return format!("{node}: not loaded yet") };
    let mut parts = vec![row.roles.join("+"), node_phase(model, row).label().to_owned()];
    if let Some(member) = model.known.cluster.etcd.as_ref().and_then(|etcd| etcd.member_on(node)) {
        parts.push(if member.is_leader() { "etcd leader" } else { "etcd member" }.to_owned());
    }
    if let Some(pods) = crate::panes::pod_count(model, node) {
        parts.push(pluralize(pods, "pod"));
    }
    if let Some(booted) = crate::status::phase::boot_time(model, row) {
        parts.push(format!("booted {} ago", format_duration(model.now.since(booted))));
    }
    parts.retain(|part| !part.is_empty());
    format!("{node}: {}", parts.join(", "))
}

fn count_matching_nodes(model: &Model, request: &Request, predicate: impl Fn(&NodeRow) -> bool) -> usize {
    request
        .nodes
        .iter()
        .filter_map(|node| model.known.cluster.nodes.get(node))
        .filter(|row| predicate(row))
        .count()
}

fn cordon_facts(model: &Model, request: &Request, _: &DrainSummary, facts: &mut Vec<Fact>) {
    match count_matching_nodes(model, request, |row| row.cordoned) {
        0 => {}
        done => {
            facts.push(Fact::with_tone(FactTone::Attention, "", format!("{done} already cordoned")));
        }
    }
    facts.push(impact_fact(request));
    facts.extend(request.nodes.iter().flat_map(|node| etcd_facts(model, node)));
}

fn uncordon_facts(model: &Model, request: &Request, _: &DrainSummary, facts: &mut Vec<Fact>) {
    for row in request.nodes.iter().filter_map(|node| model.known.cluster.nodes.get(node)) {
        if let Some(tool) = model.watch.update.tool_working_on(row, &model.known.cluster) {
            let text =
                format!("{tool} is working on {}; pods that start there may go down with it", row.name);
            facts.push(Fact::with_tone(FactTone::Bad, "warning", text));
        }

        if let Some(note) = &row.cordon {
            let since = note
                .since
                .map(|since| format!(", {} ago", format_duration(model.now.since(since))))
                .unwrap_or_default();
            let reason = note.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            let text = format!("{} was cordoned by {}{since}{reason}", row.name, note.holder);
            facts.push(Fact::with_tone(FactTone::Attention, "cordoned", text));
        } else if !row.cordoned {
            facts.push(Fact::with_tone(
                FactTone::Attention,
                "",
                format!("{} is already schedulable", row.name),
            ));
        }

        for mark in row.foreign_locks.iter().filter(|mark| mark.meaning.is_in_use()) {
            facts.push(Fact::with_tone(FactTone::Attention, "in use", format!("{}: {mark}", row.name)));
        }
    }
    facts.push(impact_fact(request));
}

fn drain_facts(model: &Model, request: &Request, tally: &DrainSummary, facts: &mut Vec<Fact>) {
    facts.push(tally.impact_fact());

    let is_cordoned = |node: &&NodeName| model.known.cluster.nodes.get(*node).is_some_and(|row| row.cordoned);
    let (cordoned, schedulable): (Vec<&NodeName>, Vec<&NodeName>) =
        request.nodes.iter().partition(is_cordoned);
    let names =
        |nodes: Vec<&NodeName>| nodes.into_iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");

    let mut sentences = Vec::new();
    if !schedulable.is_empty() {
        let (it, stays) = if schedulable.len() == 1 { ("it", "it stays") } else { ("them", "they stay") };
        sentences.push(format!("Cordons {it} first; {stays} cordoned if the drain fails"));
    }
    if !cordoned.is_empty() {
        let (is, stays) = if cordoned.len() == 1 { ("is", "stays") } else { ("are", "stay") };
        sentences.push(format!("{} {is} already cordoned and {stays} cordoned", names(cordoned)));
    }
    facts.push(Fact::plain("", sentences.join("; ")));

    if request.drain.disable_eviction {
        facts.push(Fact::with_tone(FactTone::Bad, "", "Pods are deleted, not evicted, which bypasses PDBs"));
    }
    facts.extend(request.nodes.iter().flat_map(|node| etcd_facts(model, node)));
    facts.extend_from_slice(&tally.digest);
}

fn reboot_facts(model: &Model, request: &Request, tally: &DrainSummary, facts: &mut Vec<Fact>) {
    facts.push(tally.impact_fact());
    facts.extend(request.nodes.iter().filter_map(|node| host::unreachable_fact(model, node)));
    facts.extend(outage_fact(request));

    if let (LockChoice::Without, Some(reason)) =
        (request.lock, access::lock_denial_reason(&model.known.access))
    {
        let text =
            format!("Runs WITHOUT the maintenance lock ({reason}); concurrent maintenance is possible");
        facts.push(Fact::with_tone(FactTone::Bad, "no lock", text));
    }
    facts.extend(request.nodes.iter().filter_map(|node| control_plane_down_fact(model, node)));
    facts.extend_from_slice(&tally.digest);
}

fn power_facts(model: &Model, request: &Request, tally: &DrainSummary, facts: &mut Vec<Fact>) {
    facts.extend(host::power_facts(model, request));
    facts.extend_from_slice(&tally.digest);
}

/// Returns a warning if the request causes a control-plane outage.
pub(super) fn outage_fact(request: &Request) -> Option<Fact> {
    let node = if request.nodes.len() == 1 { "it" } else { "a control-plane node" };
    request
        .outage
        .then(|| Fact::with_tone(FactTone::Bad, "outage", format!("until {node} is back, {OUTAGE_IMPACT}")))
}

/// Describes the effect on the control plane: other nodes that are down, and the quorum without this node.
fn etcd_facts(model: &Model, node: &NodeName) -> Vec<Fact> {
    let mut facts: Vec<Fact> = control_plane_down_fact(model, node).into_iter().collect();
    let observed = &model.known;
    let is_control_plane = observed.cluster.nodes.get(node).is_none_or(NodeRow::is_control_plane);
    match observed.cluster.etcd.as_ref().filter(|etcd| etcd.quorum().is_some()) {
        Some(etcd) => {
            let without = etcd.clusters().filter_map(|cluster| {
                let member = cluster.member_on(node)?;
                let quorum = cluster.quorum()?;
                let remaining = quorum.healthy_without(member);
                Some(format!("{remaining} of {}, {} needed", quorum.voters, quorum.needed()))
            });

            let without: Vec<String> = without.collect();
            if without.is_empty() {
                return facts;
            }

            let observed = describe_quorum(model).unwrap_or_default();
            let text = format!("{observed}; without {node}: {}", without.join("; "));
            facts.push(Fact::plain("quorum", text));
        }
        None if is_control_plane && !has_no_members(model) => {
            let text = match NoEtcd::of(model) {
                Some(why) => format!("unknown; etcd is {}", why.describe()),
                None => "etcd status is not loaded yet; the run will wait for it".to_owned(),
            };
            facts.push(Fact::with_tone(FactTone::Attention, "quorum", text));
        }
        None => {}
    }
    facts
}

/// Returns a warning if `node` is a control-plane node and another one has a problem.
pub fn control_plane_down_fact(model: &Model, node: &NodeName) -> Option<Fact> {
    model.known.cluster.nodes.get(node).filter(|row| row.is_control_plane())?;
    let is_peer = |problem: &Problem| {
        matches!(problem.kind, ProblemKind::ControlPlaneComponent | ProblemKind::ControlPlaneNode)
            && !problem.nodes.contains(node)
    };
    let problem = crate::status::alarm::problems(model).into_iter().find(is_peer)?;
    Some(Fact::with_tone(FactTone::Bad, "warning", problem.text))
}

fn unlock_facts(model: &Model, request: &Request, _: &DrainSummary, facts: &mut Vec<Fact>) {
    let holder = model.known.cluster.lock.as_ref().map_or("none".to_owned(), |lock| lock.describe(model.now));
    facts.push(Fact::plain("holder", holder));
    facts.push(impact_fact(request));
}

fn snapshot_facts(model: &Model, request: &Request, _: &DrainSummary, facts: &mut Vec<Fact>) {
    facts.extend(etcd_facts::missing_access(model));
    facts.extend([etcd_facts::snapshot_source(model, None), impact_fact(request)]);
}

fn defrag_facts(model: &Model, request: &Request, _: &DrainSummary, facts: &mut Vec<Fact>) {
    facts.extend(etcd_facts::defragmentation(model, None));
    facts.extend([etcd_facts::compaction(model), impact_fact(request)]);
}

fn equivalent_command(model: &Model, request: &Request, tally: &DrainSummary) -> String {
    let rules = request.kind.rules();
    let mut command = match (&request.resolve, &request.roll) {
        (Some(_), _) => return super::resolve::equivalent_command(model, request),
        (_, Some(_)) => super::roll::equivalent_command(request),
        _ => {
            let objects = request.nodes.iter().map(NodeName::as_str).chain(request.to.as_deref());
            pitstop_domain::base::command::render(
                &format!("{} {{}}", rules.command),
                &[pitstop_domain::base::command::Argument::list(objects)],
            )
        }
    };

    if rules.drains {
        command.push_str(&request.drain.flags());
    }
    if request.outage {
        command.push_str(&format!(" {ACCEPT_OUTAGE_FLAG}"));
    }
    for flag in Consent::flags(&decisions::given(&tally.decisions, request)) {
        command.push_str(&format!(" {flag}"));
    }
    command
}

fn choices(model: &Model, request: &Request, tally: &DrainSummary) -> Vec<Choice> {
    if request.resolve.is_some() {
        return super::resolve::choices(model, std::slice::from_ref(request));
    }
    if request.kind.rules().cuts_power {
        return decisions::choices(&tally.decisions, request);
    }
    if !request.kind.rules().drains {
        return Vec::new();
    }

    let drain = &request.drain;
    let wait = finishing_wait(model, &request.nodes).map(|wait| wait.to_string());
    let options = [
        (Toggle::IgnoreDaemonsets, "--ignore-daemonsets", drain.ignore_daemonsets),
        (Toggle::DeleteEmptydirData, "--delete-emptydir-data", drain.delete_emptydir_data),
        (Toggle::Force, "--force", drain.force),
        (Toggle::DisableEviction, "--disable-eviction", drain.disable_eviction),
    ]
    .into_iter()
    .chain(wait.as_deref().map(|flag| (Toggle::WaitForPods, flag, drain.selected_wait().is_some())))
    .chain([(Toggle::Surge, "--surge", drain.surge)])
    .map(|(toggle, flag, on)| {
        let helps = toggle == Toggle::Surge && tally.surge_would_help;
        let is_needed = tally.required_options.contains(&toggle);
        let text = format!("{}{}", if is_needed { "required: " } else { "" }, tally.describe_option(toggle));
        Choice {
            toggle,
            flag: flag.to_owned(),
            description: text,
            on,
            is_needed,
            helps,
            consents: Vec::new(),
        }
    });
    decisions::choices(&tally.decisions, request).into_iter().chain(options).collect()
}

/// Rebuilds the dialog with one option toggled. Because its text changes, the arming delay restarts.
pub fn with_option_toggled(
    model: &Model,
    confirm: &ConfirmDialog,
    toggle: Toggle,
) -> Result<ConfirmDialog, Failure> {
    if confirm.request.resolve.is_some() {
        let is_on = confirm.choices.iter().any(|choice| choice.toggle == toggle && choice.on);
        let mut toggled = ConfirmDialog { notice: None, prompt: Prompt::new(model.now), ..confirm.clone() };
        toggled.set_remedy_option(toggle, !is_on);
        return Ok(toggled);
    }

    let mut toggled = confirm.request.clone();
    let drain = &mut toggled.drain;
    match toggle {
        Toggle::SkipPods => return Ok(confirm.clone()),
        Toggle::Decide(_) => {
            for choice in confirm.choices.iter().filter(|choice| choice.toggle == toggle) {
                let reason = (!choice.on).then_some(decisions::REASON);
                choice.consents.iter().for_each(|consent| consent.set_in(&mut toggled, reason));
            }
        }
        Toggle::IgnoreDaemonsets => drain.ignore_daemonsets ^= true,
        Toggle::DeleteEmptydirData => drain.delete_emptydir_data ^= true,
        Toggle::Force => drain.force ^= true,
        Toggle::Surge => drain.surge ^= true,
        Toggle::DisableEviction => drain.disable_eviction ^= true,
        Toggle::WaitForPods => {
            let is_on = drain.selected_wait().is_some();
            drain.wait = if is_on {
                None
            } else {
                finishing_wait(model, &confirm.request.nodes).map(|it| it.to_wait())
            };
        }
    }

    Ok(build(model, refresh_request(model, &toggled))?.in_place_of(confirm))
}

/// Derives from the current cluster state what the user has not chosen for `request`.
pub(super) fn refresh_request(model: &Model, request: &Request) -> Request {
    Request {
        lock: request.lock,
        roll: request.roll.clone(),
        accept: request.accept.clone(),
        ..build_request(model, request.kind, request.nodes.clone(), request.drain.clone())
    }
}
