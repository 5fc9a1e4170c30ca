//! `pitstop run` and `pitstop snapshot`: confirms a run, starts it and prints its events.

mod conversation;

use super::prompt::{self, LinePrompt};
use super::signals::Signals;
use super::story::QUIET;
use super::{Exit, Format, plan};
use crate::backend::clock::now;
use crate::backend::notifier::Notifier;
use crate::domain::config::Policy;
use crate::domain::forecast::{DrainBlock, DrainVerdict};
use crate::domain::guard::{
    ConfirmLevel, Confirmation, GuardInput, Permit, PermitFor, Request, demand_for, grant_for, is_outage,
};
use crate::domain::ids::OpId;
use crate::domain::node::NodeRow;
use crate::domain::plan::Kind;
use crate::domain::report::{FailureKind, Report};
use crate::engine::forecast::DrainForecast;
use crate::engine::{Backends, Caller, Prepared, Run, known, prepare, start};
use conversation::{Conversation, Reply};

/// Options that control how a run is confirmed and reported.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// Whether `--yes` was given.
    pub is_confirmed: bool,
    /// The value of an explicit `--context`.
    pub context: Option<String>,
    /// Whether `--dry-run` was given.
    pub is_dry: bool,
    pub format: Format,
    pub notifier: Notifier,
}

/// Plans, confirms and starts a run, then follows it to its end.
pub async fn run(
    backends: Backends,
    policy: &Policy,
    request: Request,
    options: &RunOptions,
) -> Result<Exit, Report> {
    let mut prompt = LinePrompt::new();
    introduce(&backends, &request, &mut prompt).await?;
    if options.is_dry {
        return plan::plan(&backends, policy, &request, options.format).await;
    }
    let caller =
        if options.is_confirmed || !prompt::is_possible() { Caller::Unattended } else { Caller::Prompt };
    let prepared = prepare(&backends, policy, &request, &caller).await?;
    if let Some(refusal) = prepared.refusals.first() {
        return Err(refusal.clone());
    }
    announce(&backends, &prepared);
    let (request, world) = (&prepared.request, prepared.guard_input());
    let ask = ConfirmationInput { permit_for: PermitFor::Begin, policy, request, world };
    let permit = confirm(ask, options, &mut prompt).await?;
    // With `--yes`, a roll advances from node to node automatically.
    let is_automatic = request.kind == Kind::Roll && options.is_confirmed;
    let plan = prepared.plan.clone();
    drop(prepared);
    let run = start(backends, plan, permit, OpId(1), is_automatic);
    follow(run, options, policy.context.clone(), prompt).await
}

/// Prints what the operator should know before confirming.
fn announce(backends: &Backends, prepared: &Prepared) {
    let Prepared { plan, facts, .. } = prepared;
    let stops = prepared.stops.iter().map(|stop| &stop.message);
    stops.chain(&prepared.warnings).for_each(|text| super::notice(text));
    if let Some(DrainVerdict::Blocked { by }) = prepared.forecast.as_ref().map(DrainForecast::verdict) {
        for line in DrainBlock::lines(&by) {
            super::notice(&format!("  {line}"));
        }
    }
    super::roll::announce(backends, prepared);
    if let Some(node) = plan.nodes.iter().find(|node| plan.outage && is_outage(node, &facts.cluster)) {
        super::notice(&crate::engine::outage::words(&backends.settings, node));
    }
}

/// Releases a stale maintenance lock (`pitstop runs unlock`).
pub async fn unlock(backends: Backends, policy: &Policy, options: &RunOptions) -> Result<Exit, Report> {
    let row = backends.cluster.lease_read(&backends.settings.lease_namespace).await?;
    let Some(row) = row else {
        super::notice("nobody holds the maintenance lock");
        return Ok(Exit::Done);
    };
    super::notice(&format!("the maintenance lock is held by {}", row.words(now())));
    let request = Request::new(Kind::Unlock, row.node.into_iter().collect());
    run(backends, policy, request, options).await
}

/// Resolves SSH prompts for the target nodes and the control-plane nodes (for etcd) before the run needs them.
async fn introduce(backends: &Backends, request: &Request, prompt: &mut LinePrompt) -> Result<(), Report> {
    let is_asked = request.kind.rules().uses_hosts && prompt::is_possible();
    let Some(hosts) = backends.hosts.as_ref().filter(|_| is_asked) else { return Ok(()) };
    // An unreachable API server is reported later, by the code that needs it.
    let rows = if request.kind.rules().needs_api {
        backends.cluster.nodes().await.map_err(Report::from)
    } else {
        known::nodes(backends).await.map(|seen| seen.nodes)
    };
    let Ok(mut rows) = rows else { return Ok(()) };
    // Do not wait for the host that is being replaced.
    let is_lost = |row: &NodeRow| request.kind == Kind::Replace && request.nodes.contains(&row.name);
    rows.retain(|row| !is_lost(row) && (request.nodes.contains(&row.name) || row.is_control_plane()));
    super::hosts::introduce(hosts, &rows, prompt).await
}

/// A request to confirm, with the policy and cluster state that determine the confirmation level.
pub(super) struct ConfirmationInput<'a> {
    pub(super) permit_for: PermitFor,
    pub(super) policy: &'a Policy,
    pub(super) request: &'a Request,
    pub(super) world: GuardInput<'a>,
}

/// Obtains a permit, either from `--yes` or by prompting the user.
pub(super) async fn confirm(
    ask: ConfirmationInput<'_>,
    options: &RunOptions,
    prompt: &mut LinePrompt,
) -> Result<Permit, Report> {
    let ConfirmationInput { permit_for, policy, request, world } = ask;
    let level = demand_for(permit_for, policy, request, world)?;
    // A snapshot does not change the cluster and was requested explicitly.
    if options.is_confirmed || !request.kind.rules().changes_cluster {
        let given = Confirmation::Flag { context: options.context.clone() };
        return grant_for(permit_for, policy, request, world, given);
    }
    let verb = match permit_for {
        PermitFor::Begin => String::new(),
        PermitFor::GoOn { .. } => "resume ".to_owned(),
        PermitFor::PutBack => "undo what was left by ".to_owned(),
    };
    if !prompt::is_possible() {
        return Err(Report::new(FailureKind::Local, format!("{verb}{} is not confirmed", request.kind))
            .hint("there is no terminal to ask in: add --yes"));
    }
    let nodes: Vec<&str> = request.nodes.iter().map(crate::domain::ids::NodeName::as_str).collect();
    let object = match &request.resolve {
        Some(chosen) => format!("{} by {}", chosen.budget, chosen.remedy),
        None if nodes.len() > 8 => format!("{} and {} more nodes", nodes[..4].join(", "), nodes.len() - 4),
        None => nodes.join(", "),
    };
    let what = format!("{verb}{} {object} in context {}", request.kind, policy.context);
    let question = match &level {
        ConfirmLevel::Key => format!("{what}: type y to confirm:"),
        ConfirmLevel::TypeName(name) => format!("{what}: type {name} to confirm:"),
        ConfirmLevel::TypeContext(context) => {
            format!("{what}: type the context's name ({context}) to confirm:")
        }
    };
    let typed = prompt.ask(&question).await?.unwrap_or_default();
    if level == ConfirmLevel::Key && typed != "y" {
        return Err(Report::new(FailureKind::Cancelled, format!("{} was not confirmed", request.kind)));
    }
    grant_for(permit_for, policy, request, world, Confirmation::Typed(typed)).map_err(|mut report| {
        // A wrong response means that the user declined, not that a check failed.
        report.kind = FailureKind::Cancelled;
        report
    })
}

/// Prints a run's events and handles its prompts until it ends.
///
/// The first signal cancels the run, and a second one returns immediately.
pub(super) async fn follow(
    run: Run,
    options: &RunOptions,
    context: String,
    prompt: LinePrompt,
) -> Result<Exit, Report> {
    let Run { commands, mut events, cancel, .. } = run;
    let mut conversation = Conversation::new(commands, options, context, prompt);
    let mut signals = Signals::new()?;
    let mut interrupts = 0;
    loop {
        let event = tokio::select! {
            biased;
            () = signals.next() => {
                interrupts += 1;
                if interrupts > 1 {
                    conversation.leave();
                    return Ok(Exit::Interrupted);
                }
                super::notice("interrupted: the run stops here; once more to quit now");
                cancel.cancel();
                continue;
            }
            event = events.recv() => event,
            () = tokio::time::sleep(QUIET) => {
                if let Err(error) = conversation.tell_late() {
                    cancel.cancel();
                    return Err(conversation.give_up(error, events).await);
                }
                continue;
            }
        };
        let Some(event) = event else { break };
        if let Err(error) = conversation.tell(&event) {
            cancel.cancel();
            return Err(conversation.give_up(error, events).await);
        }
        let answer = tokio::select! {
            biased;
            () = signals.next() => {
                interrupts += 1;
                super::notice("interrupted: the run stops here");
                cancel.cancel();
                Ok(None)
            }
            answer = conversation.answer(&event) => answer,
        };
        match answer {
            Ok(None) => {}
            Ok(Some(Reply::Order(order))) => conversation.order(order).await,
            Ok(Some(Reply::Nobody)) => conversation.commands = None,
            Ok(Some(Reply::Quit)) => cancel.cancel(),
            Err(error) => {
                cancel.cancel();
                return Err(conversation.give_up(error, events).await);
            }
        }
    }
    Ok(conversation.close(interrupts > 0).await)
}
