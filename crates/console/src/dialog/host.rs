//! Dialogs for SSH prompts: key passphrases and unknown host keys.
//!
//! The passphrase itself never reaches this module. The shell keeps it and reports only that something was typed.

use super::{Fact, FactTone, IMPACT, Prompt};
use crate::Model;
use pitstop_domain::{ConfirmLevel, NodeName, SshPrompt, UnknownHost};
use serde::{Deserialize, Serialize};

/// The maximum number of mask characters shown, so that the length of the passphrase stays hidden.
pub const MAX_MASK_LEN: u8 = 8;

/// A dialog that prompts for the passphrase of an SSH key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassphraseDialog {
    pub path: String,
    /// The number of mask characters to show, at most `MAX_MASK_LEN`.
    pub dots: u8,
    /// Whether the key is being decrypted.
    pub is_opening: bool,
    pub notice: Option<String>,
}

/// A dialog that confirms an unknown host key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostKeyDialog {
    pub host: UnknownHost,
    /// The required confirmation: `y` for a worker, otherwise the name of the node, jump host or protected context.
    #[serde(rename = "rung")]
    pub level: ConfirmLevel,
    pub facts: Vec<Fact>,
    pub prompt: Prompt,
    pub notice: Option<String>,
}

/// Builds the dialog for an SSH prompt.
pub fn build(model: &Model, question: &SshPrompt) -> super::Dialog {
    match question {
        SshPrompt::Passphrase(path) => super::Dialog::Passphrase(PassphraseDialog {
            path: path.clone(),
            dots: 0,
            is_opening: false,
            notice: None,
        }),
        SshPrompt::HostKey(host) => super::Dialog::Trust(Box::new(host_key_dialog(model, host))),
    }
}

fn host_key_dialog(model: &Model, host: &UnknownHost) -> HostKeyDialog {
    let is_worker =
        host.node.as_ref().is_some_and(|node| !model.known.cluster.hosts_control_plane_or_etcd(node));
    let policy = &model.setup.policy;
    let level = match &host.node {
        _ if policy.is_protected() => ConfirmLevel::TypeContext(policy.context.clone()),
        Some(_) if is_worker => ConfirmLevel::Key,
        Some(node) => ConfirmLevel::TypeName(node.0.clone().into()),
        None => ConfirmLevel::TypeName(host.name.clone()),
    };
    let kind = match host.algorithm.as_str() {
        "ssh-ed25519" => "ed25519",
        "ssh-rsa" => "rsa",
        _ => "ecdsa",
    };
    let role = host.node.as_ref().map_or_else(|| "a jump host".to_owned(), |node| format!("node {node}"));
    let facts = vec![
        Fact::plain("host", format!("{}, {role}", host.name)),
        Fact::with_tone(FactTone::Attention, "key", format!("{} {}", host.algorithm, host.fingerprint)),
        Fact::plain(
            "verify",
            format!("ssh-keygen -lf /etc/ssh/ssh_host_{kind}_key.pub  # on the host's console, not over SSH"),
        ),
        Fact::with_tone(
            FactTone::Attention,
            "risk",
            "If the key is wrong, another machine could read every command",
        ),
        Fact::plain("adds", format!("one line to {}", host.file)),
        Fact::with_tone(FactTone::Dim, "undo", format!("ssh-keygen -R '{}' -f {}", host.name, host.file)),
    ];
    HostKeyDialog { host: host.clone(), level, facts, prompt: Prompt::new(model.now), notice: None }
}

/// Returns a warning if the node cannot be rebooted because SSH fails.
///
/// If the node is Ready, SSH is probably not configured, so no power action is suggested. Otherwise the warning lists
/// the alternatives.
pub fn unreachable_fact(model: &Model, node: &NodeName) -> Option<Fact> {
    let uses_ssh = model.known.cluster.nodes.get(node).is_none_or(|row| row.platform().is_none());
    let unreachable = model.known.unreachable.get(node).filter(|_| uses_ssh)?;
    let since = super::replace::unreachable_since(model, node).unwrap_or(unreachable.since);
    let since = pitstop_domain::base::time::format_rounded(model.now.since(since));
    let is_ready =
        model.known.cluster.nodes.get(node).is_some_and(pitstop_domain::cluster::node::NodeRow::is_ready);
    let text = if is_ready {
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
        facts.extend(super::etcd::without_node(model, node, false));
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
