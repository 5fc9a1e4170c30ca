//! Parses and completes input in the command palette.

use super::browse::BrowseScope;
use super::keymap::Command;
use super::model::{Model, Pane, Theme};
use super::panes;
use crate::domain::ids::{BudgetKey, NodeName, OpId};
use crate::domain::kinds::Kind;
use crate::domain::version::Version;

/// A parsed line of palette input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PaletteLine {
    Command(Command),
    On(Command, NodeName),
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
    More(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Takes {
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

struct PaletteWord {
    name: &'static str,
    takes: Takes,
    command: Option<Command>,
    help: &'static str,
}

const fn word(name: &'static str, takes: Takes, command: Option<Command>, help: &'static str) -> PaletteWord {
    PaletteWord { name, takes, command, help }
}

use Command as C;
use Takes as T;

const WORDS: &[PaletteWord] = &[
    word("cordon", T::Node, Some(C::Run(Kind::Cordon)), "let no new pods onto a node"),
    word("uncordon", T::Node, Some(C::Run(Kind::Uncordon)), "let new pods onto a node again"),
    word("drain", T::Node, Some(C::Run(Kind::Drain)), "cordon a node and move its pods away"),
    word("reboot", T::Node, Some(C::Run(Kind::Reboot)), "reboot a node, step by step"),
    word("upgrade", T::Version, None, "upgrade the whole cluster, node by node"),
    word("defrag", T::Nothing, Some(C::Run(Kind::Defrag)), "defragment etcd, one member at a time"),
    word("snapshot", T::Nothing, Some(C::Run(Kind::Snapshot)), "take an etcd snapshot and check it"),
    word("block", T::Budget, Some(C::Block), "why a budget blocks, and the ways out"),
    word("confirm", T::Nothing, Some(C::Confirm), "confirm the step that waits"),
    word("automatic", T::Nothing, Some(C::Automatic), "run the other steps until one fails or warns"),
    word("pause", T::Nothing, Some(C::Pause), "pause the open run"),
    word("handover", T::Nothing, Some(C::HandOver), "end after this step; a colleague can resume the run"),
    word("retry", T::Nothing, Some(C::Retry), "retry the failed step"),
    word("skip", T::Nothing, Some(C::Skip), "skip the step"),
    word("abort", T::Nothing, Some(C::Abort), "stop the open run and undo"),
    word("accept", T::Nothing, Some(C::Accept), "accept a gate that did not pass, with a reason"),
    word("settle", T::Nothing, Some(C::Settle), "change the waiting time before the last check"),
    word("lock", T::Nothing, Some(C::Lock), "who holds the maintenance lock; adopt or clear it"),
    word("nodes", T::Nothing, Some(C::Focus(Pane::Nodes)), "go to the nodes"),
    word("etcd", T::Nothing, Some(C::Focus(Pane::Etcd)), "go to the etcd members"),
    word("budgets", T::Nothing, Some(C::Focus(Pane::Budgets)), "go to the disruption budgets"),
    word("pods", T::Pods, None, "the pods of the cluster, or of a node or namespace"),
    word("ns", T::Namespace, None, "the pods of a namespace"),
    word("logs", T::Pods, None, "choose a pod: l shows its log"),
    word("events", T::Nothing, Some(C::Events), "the Events of nodes and pods, in the log"),
    word("ctx", T::Context, None, "go to the cluster of another context"),
    word("log", T::Nothing, Some(C::Focus(Pane::Log)), "go to the log"),
    word("runs", T::Nothing, Some(C::Runs), "past runs, the newest first"),
    word("run", T::Run, Some(C::Focus(Pane::Run)), "go to the open run, or to the one named"),
    word("rollout", T::Nothing, Some(C::Focus(Pane::RollingUpdate)), "go to the rolling update under way"),
    word("timeline", T::Nothing, Some(C::Story), "what happened in the rolling update since it began"),
    word("orphans", T::Nothing, Some(C::Unfinished), "interrupted runs, and what they left changed"),
    word("answer", T::Nothing, Some(C::Answer), "answer what SSH asks: a passphrase, an unknown host"),
    word("needs-reboot", T::Node, Some(C::Needs), "ask the hosts whether they need a reboot"),
    word("extend", T::Nothing, Some(C::Extend), "give the running step 5 more minutes"),
    word("shell", T::Node, Some(C::Shell), "a shell on a node: over SSH, else by kubectl debug"),
    word("power", T::Node, Some(C::Power), "whether a machine has power (asks its BMC)"),
    word("power-cycle", T::Node, Some(C::Run(Kind::PowerCycle)), "switch a machine off and on"),
    word(
        "power-off",
        T::Node,
        Some(C::Run(Kind::PowerOff)),
        "switch a machine off, so that it cannot come back",
    ),
    word("replace", T::Node, Some(C::Run(Kind::Replace)), "replace a lost node with a new machine"),
    word("filter", T::Text, None, "filter the focused pane"),
    word("sort", T::Column, None, "sort the focused pane"),
    word("reverse", T::Nothing, Some(C::Reverse), "reverse the order"),
    word("theme", T::Theme, None, "dark, light or mono"),
    word("ascii", T::Nothing, None, "ASCII glyphs on or off"),
    word("record", T::Nothing, Some(C::Record), "record this console for a bug report, without secrets"),
    word("reconnect", T::Nothing, Some(C::Reconnect), "read the kubeconfig again and reconnect"),
    word("help", T::Nothing, Some(C::Help), "show the keys"),
    word("quit", T::Nothing, Some(C::Quit), "close the console"),
];

const ALIASES: &[(&str, &str)] = &[
    ("q", "quit"),
    ("q!", "quit"),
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
    pub wants_more: bool,
}

fn unalias(word: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == word).map_or(word, |(_, word)| *word)
}

/// Ranks how well `typed` matches `text`: 0 for a prefix, 1 for a substring and 2 for a subsequence. Returns `None` if
/// it does not match.
fn nearness(text: &str, typed: &str) -> Option<u8> {
    let (text, typed) = (text.to_lowercase(), typed.to_lowercase());
    let mut letters = text.chars();
    match text.find(&typed) {
        Some(0) => Some(0),
        Some(_) => Some(1),
        None => typed.chars().all(|ch| letters.any(|known| known == ch)).then_some(2),
    }
}

/// Parses a line of input. The error is a message for the user.
pub fn parse(model: &Model, text: &str) -> Result<PaletteLine, String> {
    let text = text.trim().trim_start_matches(':');
    let (first, rest) = text.split_once(char::is_whitespace).map_or((text, ""), |(a, b)| (a, b.trim()));
    let first = unalias(first);
    let Some(word) = WORDS.iter().find(|word| word.name == first) else {
        return Err(format!("there is no command {first}"));
    };
    let bare = word.command.map(PaletteLine::Command);
    match word.takes {
        T::Nothing if !rest.is_empty() => Err(format!("{first} stands alone: no word after it")),
        T::Nothing => bare.map_or(Ok(PaletteLine::Ascii), Ok),
        T::Text => Ok(PaletteLine::Filter(rest.to_owned())),
        T::Pods if rest.is_empty() => Ok(PaletteLine::Pods(BrowseScope::All)),
        T::Context if model.setup.demo.is_some() => {
            Err("The demo has one cluster. Start pitstop without demo for yours".to_owned())
        }
        T::Context | T::Namespace | T::Version if rest.is_empty() => {
            Ok(PaletteLine::More(format!("{} ", word.name)))
        }
        T::Pods => pods(model, rest).map(PaletteLine::Pods),
        T::Namespace => namespace(model, rest).map(PaletteLine::Pods),
        T::Context if model.setup.contexts.iter().any(|known| known == rest) => {
            Ok(PaletteLine::Context(rest.to_owned()))
        }
        T::Context => Err(format!("the kubeconfig has no context {rest}")),
        _ if rest.is_empty() => bare.ok_or_else(|| format!("{first} needs a word after it")),
        T::Node => node(model, rest).and_then(|node| {
            word.command
                .map(|command| PaletteLine::On(command, node))
                .ok_or_else(|| "not a command".to_owned())
        }),
        T::Budget => budget(model, rest).map(PaletteLine::Block),
        T::Column => Ok(PaletteLine::Sort(rest.to_owned())),
        T::Theme => theme(rest).map(PaletteLine::Theme),
        T::Version => rest.parse().map(PaletteLine::Upgrade),
        T::Run => {
            let number = rest
                .trim_start_matches('#')
                .parse()
                .map_err(|_| format!("{rest} is not the number of a run"))?;
            Ok(PaletteLine::Open(OpId(number)))
        }
    }
}

fn namespace(model: &Model, text: &str) -> Result<BrowseScope, String> {
    let known = model.known.cluster.pods().within(&text.into()).next().is_some();
    if known { Ok(BrowseScope::Namespace(text.into())) } else { Err(format!("no pods in namespace {text}")) }
}

fn pods(model: &Model, text: &str) -> Result<BrowseScope, String> {
    node(model, text)
        .map(BrowseScope::Node)
        .or_else(|_| namespace(model, text))
        .map_err(|_| format!("no node and no namespace with pods is called {text}"))
}

fn node(model: &Model, text: &str) -> Result<NodeName, String> {
    let name = NodeName::from(text);
    if model.known.cluster.nodes.contains_key(&name) {
        Ok(name)
    } else {
        Err(format!("there is no node {text}"))
    }
}

fn budget(model: &Model, text: &str) -> Result<BudgetKey, String> {
    let found = model.known.cluster.budgets().keys().find(|key| key.to_string() == text);
    found.cloned().ok_or_else(|| format!("there is no budget {text} (namespace/name)"))
}

fn theme(text: &str) -> Result<Theme, String> {
    match text {
        "dark" => Ok(Theme::Dark),
        "light" => Ok(Theme::Light),
        "mono" => Ok(Theme::Mono),
        _ => Err("themes: dark, light, mono".to_owned()),
    }
}

/// Suggests patch 0 of the minor version after the oldest kubelet's. The user should change it to the latest patch.
fn next_versions(model: &Model) -> Vec<String> {
    let all = model.known.cluster.nodes.values().filter_map(|row| Version::read(&row.version));
    all.min().map(|oldest| Version { minor: oldest.minor + 1, patch: 0 }.to_string()).into_iter().collect()
}

const MOST: usize = 200;

/// Returns completions for a command name or its argument.
pub fn suggestions(model: &Model, text: &str) -> Vec<PaletteSuggestion> {
    let text = text.trim_start().trim_start_matches(':');
    let offers = match text.split_once(char::is_whitespace) {
        None => WORDS
            .iter()
            .filter(|word| word.name.starts_with(text))
            .map(|word| PaletteSuggestion {
                text: if word.takes == T::Nothing { word.name.to_owned() } else { format!("{} ", word.name) },
                help: word.help.to_owned(),
                wants_more: word.command.is_none() && word.takes != T::Nothing,
            })
            .collect(),
        Some((first, rest)) => match WORDS.iter().find(|word| word.name == unalias(first)) {
            Some(word) => arguments(model, word, rest.trim_start()),
            None => Vec::new(),
        },
    };
    offers.into_iter().take(MOST).collect()
}

fn arguments(model: &Model, word: &PaletteWord, rest: &str) -> Vec<PaletteSuggestion> {
    let choices: Vec<String> = match word.takes {
        T::Node => model.known.cluster.nodes.keys().map(|node| node.0.clone().into()).collect(),
        T::Budget => model.known.cluster.budgets().keys().map(ToString::to_string).collect(),
        T::Column => panes::orders_of(model.focus).into_iter().map(str::to_owned).collect(),
        T::Theme => ["dark", "light", "mono"].map(str::to_owned).to_vec(),
        T::Run => model.runs.iter().map(|run| run.op.0.to_string()).collect(),
        T::Pods | T::Namespace => {
            let namespaces = model.known.cluster.pods().namespaces().into_iter().map(String::from);
            let nodes = model.known.cluster.nodes.keys().map(|node| node.0.clone().into());
            namespaces.chain(nodes.filter(|_| word.takes == T::Pods)).collect()
        }
        T::Context => model.setup.contexts.clone(),
        T::Version => next_versions(model),
        T::Nothing | T::Text => Vec::new(),
    };
    let mut near: Vec<(u8, String)> =
        choices.into_iter().filter_map(|choice| Some((nearness(&choice, rest)?, choice))).collect();
    near.sort_by_key(|(distance, _)| *distance);
    near.into_iter()
        .map(|(_, choice)| PaletteSuggestion {
            text: format!("{} {choice}", word.name),
            help: word.help.to_owned(),
            wants_more: false,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::keymap::{Preset, bindings};

    #[test]
    fn what_a_key_starts_can_be_typed() {
        let typed = |command| WORDS.iter().any(|word| word.command == Some(command));
        for binding in bindings(Preset::Default).filter(|binding| matches!(binding.command, C::Run(_))) {
            assert!(typed(binding.command), "{} has no word", binding.help);
        }
    }
}
