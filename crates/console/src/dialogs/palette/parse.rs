//! Parses and completes input in the command palette.

use crate::dialogs::pod_list::BrowseScope;
use crate::input::keymap::{Command, bindings};
use crate::model::{Model, Pane, Theme};
use crate::panes;
use ArgumentKind as T;
use Command as C;
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::{BudgetKey, NodeName, OpId, Version};

/// A parsed line of palette input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PaletteAction {
    Command(Command),
    OnNode(Command, NodeName),
    Upgrade(Version),
    Block(BudgetKey),
    Filter(String),
    Sort(String),
    Theme(Theme),
    Ascii,
    Open(OpId),
    Pods(BrowseScope),
    Context(String),
    /// The command needs an argument. The palette stays open with this text and shows completions.
    Incomplete(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ArgumentKind {
    Nothing,
    Node,
    Budget,
    Text,
    Column,
    Theme,
    Run,
    Pods,
    Namespace,
    Context,
    Version,
}

struct PaletteCommand {
    name: &'static str,
    argument: ArgumentKind,
    command: Option<Command>,
    help: &'static str,
}

const fn entry(
    name: &'static str,
    argument: ArgumentKind,
    command: Option<Command>,
    help: &'static str,
) -> PaletteCommand {
    PaletteCommand { name, argument, command, help }
}

const COMMANDS: &[PaletteCommand] = &[
    entry("cordon", T::Node, Some(C::Run(Kind::Cordon)), "mark a node as unschedulable"),
    entry("uncordon", T::Node, Some(C::Run(Kind::Uncordon)), "mark a node as schedulable"),
    entry("drain", T::Node, Some(C::Run(Kind::Drain)), "cordon a node and evict its pods"),
    entry("reboot", T::Node, Some(C::Run(Kind::Reboot)), "reboot a node step by step"),
    entry("upgrade", T::Version, None, "upgrade the cluster, one node at a time"),
    entry("defrag", T::Nothing, Some(C::Run(Kind::Defrag)), "defragment etcd, one member at a time"),
    entry("snapshot", T::Nothing, Some(C::Run(Kind::Snapshot)), "take and verify an etcd snapshot"),
    entry("roll", T::Nothing, Some(C::Run(Kind::Roll)), "reboot the marked nodes in sequence"),
    entry("why", T::Node, Some(C::Why), "show which of a node's components are up"),
    entry("resolve", T::Budget, Some(C::Block), "diagnose a blocking PDB and list remedies"),
    entry("confirm", T::Nothing, Some(C::Confirm), "confirm the next step"),
    entry("automatic", T::Nothing, Some(C::Automatic), "run remaining steps until one fails or warns"),
    entry("pause", T::Nothing, Some(C::Pause), "pause the open run"),
    entry("handover", T::Nothing, Some(C::HandOver), "stop after this step so another user can resume"),
    entry("retry", T::Nothing, Some(C::Retry), "retry the failed step"),
    entry("skip", T::Nothing, Some(C::Skip), "skip the step"),
    entry("abort", T::Nothing, Some(C::Abort), "abort the open run and undo its changes"),
    entry("accept", T::Nothing, Some(C::Accept), "accept a failed check, with a reason"),
    entry("settle", T::Nothing, Some(C::Settle), "set the wait time before the final check"),
    entry("lock", T::Nothing, Some(C::Lock), "show, adopt or clear the maintenance lock"),
    entry("nodes", T::Nothing, Some(C::Focus(Pane::Nodes)), "show nodes"),
    entry("etcd", T::Nothing, Some(C::Focus(Pane::Etcd)), "show etcd members"),
    entry("budgets", T::Nothing, Some(C::Focus(Pane::Budgets)), "show PodDisruptionBudgets"),
    entry("pods", T::Pods, None, "list pods in the cluster, a node or a namespace"),
    entry("ns", T::Namespace, None, "list pods in a namespace"),
    entry("logs", T::Pods, None, "select a pod, then press l for its logs"),
    entry("events", T::Nothing, Some(C::Events), "show node and pod events in the log"),
    entry("ctx", T::Context, None, "switch context"),
    entry("log", T::Nothing, Some(C::Focus(Pane::Log)), "show the log"),
    entry("check", T::Nothing, Some(C::Check), "run the cluster-wide checks"),
    entry("describe", T::Node, Some(C::Describe), "describe the selected object, or the given node"),
    entry("yaml", T::Node, Some(C::Yaml), "show the YAML of the selected object, or the given node"),
    entry("runs", T::Nothing, Some(C::Runs), "list past runs and open their reports"),
    entry("run", T::Run, Some(C::Focus(Pane::Run)), "show the open or specified run"),
    entry("rollout", T::Nothing, Some(C::Focus(Pane::WatchedUpdate)), "show the rolling update in progress"),
    entry("timeline", T::Nothing, Some(C::Timeline), "show the rolling update timeline"),
    entry(
        "interrupted",
        T::Nothing,
        Some(C::Unfinished),
        "list interrupted runs and their remaining changes",
    ),
    entry("answer", T::Nothing, Some(C::Answer), "open the SSH passphrase or host key prompt"),
    entry("needs-reboot", T::Node, Some(C::Needs), "check whether hosts need a reboot"),
    entry("roll-needed", T::Nothing, Some(C::RollNeeded), "reboot the nodes that need it"),
    entry("extend", T::Nothing, Some(C::Extend), "extend the running step's timeout by 5m"),
    entry("shell", T::Node, Some(C::Shell), "open a node shell (SSH or kubectl debug)"),
    entry("power", T::Node, Some(C::Power), "query a machine's BMC for its power state"),
    entry("power-cycle", T::Node, Some(C::Run(Kind::PowerCycle)), "power a machine off and on"),
    entry("power-off", T::Node, Some(C::Run(Kind::PowerOff)), "power off a machine so it cannot rejoin"),
    entry("replace", T::Node, Some(C::Run(Kind::Replace)), "replace a failed node with a new machine"),
    entry("filter", T::Text, None, "filter the focused pane"),
    entry("sort", T::Column, None, "sort the focused pane"),
    entry("reverse", T::Nothing, Some(C::Reverse), "reverse the sort order"),
    entry("theme", T::Theme, None, "set the theme (dark, light or mono)"),
    entry("ascii", T::Nothing, None, "toggle ASCII glyphs"),
    entry("record", T::Nothing, Some(C::Record), "save a redacted recording for a bug report"),
    entry("reconnect", T::Nothing, Some(C::Reconnect), "reload the kubeconfig and reconnect"),
    entry("help", T::Nothing, Some(C::Help), "show key bindings"),
    entry("quit", T::Nothing, Some(C::Quit), "quit pitstop"),
];

/// Returns the name and description of each palette command.
pub fn command_help() -> impl Iterator<Item = (&'static str, &'static str)> {
    COMMANDS.iter().map(|command| (command.name, command.help))
}

const ALIASES: &[(&str, &str)] = &[
    ("q", "quit"),
    ("block", "resolve"),
    ("q!", "quit"),
    ("checks", "check"),
    ("history", "runs"),
    ("orphans", "interrupted"),
    ("pdb", "budgets"),
    ("no", "nodes"),
    ("node", "nodes"),
    ("budget", "budgets"),
    ("po", "pods"),
    ("pod", "pods"),
    ("ev", "events"),
    ("event", "events"),
    ("context", "ctx"),
    ("contexts", "ctx"),
    ("namespace", "ns"),
    ("namespaces", "ns"),
];

/// A completion for the palette input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PaletteSuggestion {
    pub text: String,
    pub help: String,
    pub needs_argument: bool,
}

fn resolve_alias(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| *name)
}

/// Ranks how well `typed` matches `text`: 0 for a prefix, 1 for a substring and 2 for a subsequence. Returns
/// `None` if it does not match.
fn match_rank(text: &str, typed: &str) -> Option<u8> {
    let text = text.to_lowercase();
    let typed = typed.to_lowercase();
    let mut letters = text.chars();
    match text.find(&typed) {
        Some(0) => Some(0),
        Some(_) => Some(1),
        None => typed.chars().all(|ch| letters.any(|candidate| candidate == ch)).then_some(2),
    }
}

/// Parses a line of input. The error is a message for the user.
pub fn parse(model: &Model, text: &str) -> Result<PaletteAction, String> {
    let text = text.trim().trim_start_matches(':');
    let (first, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let first = resolve_alias(first);
    let Some(spec) = COMMANDS.iter().find(|spec| spec.name == first) else {
        return Err(format!("unknown command {first}"));
    };
    if spec.argument == T::Context && model.setup.demo.is_some() {
        return Err("The demo has one cluster. Run pitstop without demo to use yours".to_owned());
    }
    match rest.trim() {
        "" => parse_bare(spec),
        argument => parse_argument(model, spec, argument),
    }
}

fn parse_bare(spec: &PaletteCommand) -> Result<PaletteAction, String> {
    match (spec.argument, spec.command) {
        (T::Text, _) => Ok(PaletteAction::Filter(String::new())),
        (T::Pods, _) => Ok(PaletteAction::Pods(BrowseScope::All)),
        // The palette stays open and suggests the values.
        (T::Context | T::Namespace | T::Version, _) => {
            Ok(PaletteAction::Incomplete(format!("{} ", spec.name)))
        }
        (_, Some(command)) => Ok(PaletteAction::Command(command)),
        // `:ascii` is the only entry with neither a command nor an argument.
        (T::Nothing, None) => Ok(PaletteAction::Ascii),
        (_, None) => Err(format!("{} requires an argument", spec.name)),
    }
}

fn parse_argument(model: &Model, spec: &PaletteCommand, text: &str) -> Result<PaletteAction, String> {
    Ok(match spec.argument {
        T::Nothing => return Err(format!("{} takes no arguments", spec.name)),
        T::Text => PaletteAction::Filter(text.to_owned()),
        T::Pods => PaletteAction::Pods(parse_pod_scope(model, text)?),
        T::Namespace => PaletteAction::Pods(parse_namespace(model, text)?),
        T::Context if model.setup.contexts.iter().any(|name| name == text) => {
            PaletteAction::Context(text.to_owned())
        }
        T::Context => return Err(format!("context {text} not found in kubeconfig")),
        T::Node => PaletteAction::OnNode(spec.command.ok_or("unknown command")?, parse_node(model, text)?),
        T::Budget => PaletteAction::Block(parse_pdb(model, text)?),
        T::Column => PaletteAction::Sort(text.to_owned()),
        T::Theme => PaletteAction::Theme(parse_theme(text)?),
        T::Version => PaletteAction::Upgrade(text.parse()?),
        T::Run => match text.trim_start_matches('#').parse() {
            Ok(number) => PaletteAction::Open(OpId(number)),
            Err(_) => return Err(format!("invalid run number {text}")),
        },
    })
}

fn parse_namespace(model: &Model, text: &str) -> Result<BrowseScope, String> {
    let has_pods = model.known.cluster.pods().in_namespace(&text.into()).next().is_some();
    if has_pods {
        Ok(BrowseScope::Namespace(text.into()))
    } else {
        Err(format!("no pods in namespace {text}"))
    }
}

fn parse_pod_scope(model: &Model, text: &str) -> Result<BrowseScope, String> {
    parse_node(model, text)
        .map(BrowseScope::Node)
        .or_else(|_| parse_namespace(model, text))
        .map_err(|_| format!("{text} is not a node or a namespace with pods"))
}

fn parse_node(model: &Model, text: &str) -> Result<NodeName, String> {
    let name = NodeName::from(text);
    if model.known.cluster.nodes.contains_key(&name) {
        Ok(name)
    } else {
        Err(format!("node {text} not found"))
    }
}

fn parse_pdb(model: &Model, text: &str) -> Result<BudgetKey, String> {
    let found = model.known.cluster.budgets().keys().find(|key| key.to_string() == text);
    found.cloned().ok_or_else(|| format!("PDB {text} not found (use namespace/name)"))
}

fn parse_theme(text: &str) -> Result<Theme, String> {
    match text {
        "dark" => Ok(Theme::Dark),
        "light" => Ok(Theme::Light),
        "mono" => Ok(Theme::Mono),
        _ => Err("theme must be dark, light or mono".to_owned()),
    }
}

/// Suggests patch 0 of the minor version after the oldest kubelet's. The user should change it to the latest
/// patch.
fn next_versions(model: &Model) -> Vec<String> {
    let versions = model.known.cluster.nodes.values().filter_map(|row| Version::parse_lenient(&row.version));
    versions
        .min()
        .map(|oldest| Version { minor: oldest.minor + 1, patch: 0 }.to_string())
        .into_iter()
        .collect()
}

const MAX_SUGGESTIONS: usize = 200;

/// Returns completions for a command name or its argument.
pub fn suggestions(model: &Model, text: &str) -> Vec<PaletteSuggestion> {
    let text = text.trim_start().trim_start_matches(':');
    let completions = match text.split_once(char::is_whitespace) {
        None => COMMANDS
            .iter()
            .filter(
                |spec| if text.is_empty() { !is_duplicate(model, spec) } else { spec.name.starts_with(text) },
            )
            .map(|spec| PaletteSuggestion {
                text: if spec.argument == T::Nothing {
                    spec.name.to_owned()
                } else {
                    format!("{} ", spec.name)
                },
                help: spec.help.to_owned(),
                needs_argument: spec.command.is_none() && spec.argument != T::Nothing,
            })
            .collect(),
        Some((first, rest)) => match COMMANDS.iter().find(|spec| spec.name == resolve_alias(first)) {
            Some(spec) => complete_argument(model, spec, rest.trim_start()),
            None => Vec::new(),
        },
    };
    completions.into_iter().take(MAX_SUGGESTIONS).collect()
}

/// Returns whether a key or another command does the same. Such a command is listed only once its name is
/// being typed.
fn is_duplicate(model: &Model, spec: &PaletteCommand) -> bool {
    let has_key = bindings(model.setup.preset).any(|binding| Some(binding.command) == spec.command);
    has_key && spec.argument == T::Nothing
        || ["ns", "logs", "run", "interrupted", "filter", "describe", "yaml"].contains(&spec.name)
}

fn complete_argument(model: &Model, spec: &PaletteCommand, rest: &str) -> Vec<PaletteSuggestion> {
    let choices: Vec<String> = match spec.argument {
        T::Node => model.known.cluster.nodes.keys().map(|node| node.0.clone().into()).collect(),
        T::Budget => model.known.cluster.budgets().keys().map(ToString::to_string).collect(),
        T::Column => panes::sort_columns(model).into_iter().map(str::to_owned).collect(),
        T::Theme => ["dark", "light", "mono"].map(str::to_owned).to_vec(),
        T::Run => model.runs.iter().map(|run| run.op.0.to_string()).collect(),
        T::Pods | T::Namespace => {
            let namespaces = model.known.cluster.pods().namespaces().into_iter().map(String::from);
            let nodes = model.known.cluster.nodes.keys().map(|node| node.0.clone().into());
            namespaces.chain(nodes.filter(|_| spec.argument == T::Pods)).collect()
        }
        T::Context => model.setup.contexts.clone(),
        T::Version => next_versions(model),
        T::Nothing | T::Text => Vec::new(),
    };

    let mut ranked: Vec<(u8, String)> =
        choices.into_iter().filter_map(|choice| Some((match_rank(&choice, rest)?, choice))).collect();
    ranked.sort_by_key(|(rank, _)| *rank);

    ranked
        .into_iter()
        .map(|(_, choice)| PaletteSuggestion {
            text: format!("{} {choice}", spec.name),
            help: spec.help.to_owned(),
            needs_argument: false,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::keymap::{Preset, bindings};

    #[test]
    fn every_run_key_has_palette_command() {
        let has_palette_command = |command| COMMANDS.iter().any(|spec| spec.command == Some(command));
        for binding in bindings(Preset::Default).filter(|binding| matches!(binding.command, C::Run(_))) {
            assert!(has_palette_command(binding.command), "{} has no word", binding.help);
        }
    }
}
