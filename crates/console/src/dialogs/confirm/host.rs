//! The facts about a node's SSH access and power state.

use crate::model::Model;
use crate::widgets::fact::{Fact, FactTone, IMPACT};
use pitstop_domain::NodeName;

/// Returns a warning if the node cannot be rebooted because SSH fails.
///
/// If the node is Ready, SSH is probably not configured, so no power action is suggested. Otherwise the
/// warning lists the alternatives.
pub fn unreachable_fact(model: &Model, node: &NodeName) -> Option<Fact> {
    let uses_ssh = model.known.cluster.nodes.get(node).is_none_or(|row| row.platform().is_none());
    let unreachable = model.known.unreachable.get(node).filter(|_| uses_ssh)?;
    let since = super::replace::unreachable_since(model, node).unwrap_or(unreachable.since);
    let since = pitstop_domain::base::time::format_rounded(model.now.since(since));
    let is_ready =
        model.known.cluster.nodes.get(node).is_some_and(pitstop_domain::cluster::node::NodeRow::is_ready);
    // If other hosts accept the login, the configuration is not the problem.
    let text = if unreachable.report.no_login == Some(pitstop_domain::LoginFailure::Booting) {
        format!("{node} refuses SSH logins while it boots or shuts down; wait until that has finished")
    } else if is_ready && model.known.hosts.keys().any(|other| !model.known.unreachable.contains_key(other)) {
        let report = &unreachable.report;
        let hint = report.hint.as_deref().unwrap_or("try to log in with ssh");
        format!(
            "Reboot requires SSH, but SSH to {node} failed ({}); {hint}, or use --via pod",
            report.message
        )
    } else if is_ready {
        format!(
            "Reboot requires SSH, but SSH to {node} failed ({}). Configure [cluster.CONTEXT.ssh], or use --via pod",
            unreachable.report.message
        )
    } else {
        format!(
            "Unreachable for {since}, so a reboot over SSH will fail. Use :power-cycle {node} to restart the \
             machine, or :replace {node} to replace it"
        )
    };
    Some(Fact::with_tone(FactTone::Attention, if is_ready { "no SSH" } else { "down" }, text))
}

/// Describes the power state of each target node and the impact of the power action.
pub(super) fn power_facts(model: &Model, request: &pitstop_domain::run::guard::Request) -> Vec<Fact> {
    let mut facts = Vec::new();
    for node in &request.nodes {
        facts.push(match model.known.power.get(node) {
            Some(reading) => {
                let age = pitstop_domain::base::time::format_duration(model.now.since(reading.at));
                let text = match &reading.state {
                    Ok(state) => format!("{state}, {age} ago"),
                    Err(failure) => format!("unknown, {age} ago: {}", failure.to_line()),
                };
                Fact::plain("power", text)
            }
            None => Fact::with_tone(FactTone::Dim, "power", "unknown; press p to query the BMC"),
        });
        facts.extend(crate::dialogs::etcd_facts::without_node(model, node, false));

        let row = model.known.cluster.nodes.get(node);
        if row.is_some_and(pitstop_domain::cluster::node::NodeRow::is_ready) {
            facts.push(Fact::with_tone(
                FactTone::Bad,
                "warning",
                format!("{node} is Ready; use R for a clean reboot"),
            ));
        }
    }

    facts.push(Fact::with_tone(FactTone::Attention, IMPACT, request.kind.rules().consequence));
    facts
}
