//! The key binding tables.

use super::{Code, Command, Key, Preset};
use crate::model::Pane;
use Command as C;
use KeyScope::{Everywhere, OpenRun};
use pitstop_domain::run::kinds::Kind;

/// The context in which a binding applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyScope {
    Everywhere,
    In(&'static [Pane]),
    OpenRun,
}

impl KeyScope {
    /// Returns whether the binding applies in the focused pane. Run keys apply even without an open run, so
    /// that they can be rejected with a reason.
    pub fn applies_to(self, focus: Pane) -> bool {
        match self {
            Self::Everywhere | Self::OpenRun => true,
            Self::In(panes) => panes.contains(&focus),
        }
    }
}

/// A mapping from keys to a command, with its labels.
#[derive(Debug, Clone, Copy)]
pub struct Binding {
    /// The keys that trigger the command. The first one is shown in the footer.
    pub keys: &'static [Key],
    pub command: Command,
    pub scope: KeyScope,
    /// The footer label. If empty, the binding appears only in the help.
    pub label: &'static str,
    pub help: &'static str,
}

const fn bind(
    keys: &'static [Key],
    command: Command,
    scope: KeyScope,
    label: &'static str,
    help: &'static str,
) -> Binding {
    Binding { keys, command, scope, label, help }
}

const ROWS: KeyScope = KeyScope::In(&[Pane::Nodes, Pane::Etcd, Pane::Budgets, Pane::WatchedUpdate]);
const LISTS: KeyScope =
    KeyScope::In(&[Pane::Nodes, Pane::Etcd, Pane::Budgets, Pane::Log, Pane::WatchedUpdate]);
const NODES: KeyScope = KeyScope::In(&[Pane::Nodes]);
const ROLLING_UPDATE: KeyScope = KeyScope::In(&[Pane::WatchedUpdate]);
const LOG_AND_RUN: KeyScope = KeyScope::In(&[Pane::Log, Pane::Run]);
const RUNS: KeyScope = KeyScope::In(&[Pane::Run, Pane::WatchedUpdate]);

const K9S: &[Binding] = &[
    bind(&[Key::char('c')], C::Run(Kind::Cordon), NODES, "", "cordon (k9s alias)"),
    bind(&[Key::char('u')], C::Run(Kind::Uncordon), NODES, "", "uncordon (k9s alias)"),
    bind(&[Key::char('r')], C::Run(Kind::Drain), NODES, "", "drain (k9s alias)"),
    bind(&[Key::char('s')], C::Shell, NODES, "", "open a node shell (k9s alias)"),
];

const COMMON: &[Binding] = &[
    bind(&[Key::char('N')], C::Confirm, OpenRun, "confirm", "run the next step, or resume a paused run"),
    bind(
        &[Key::char('A')],
        C::Automatic,
        OpenRun,
        "run all",
        "run the remaining steps until one fails or warns",
    ),
    bind(&[Key::char('P')], C::Pause, OpenRun, "pause", "pause after this step; N resumes"),
    bind(&[Key::char('T')], C::Retry, OpenRun, "retry", "retry the failed step"),
    bind(&[Key::char('K')], C::Skip, OpenRun, "skip", "skip the step, if the plan allows it"),
    bind(
        &[Key::char('L')],
        C::Last,
        OpenRun,
        "last",
        "undo this node's changes and move it to the end of the roll",
    ),
    bind(&[Key::char('X')], C::Abort, OpenRun, "abort", "abort and undo; shows the undo plan first"),
    bind(&[Key::char('+')], C::Extend, OpenRun, "", "extend the step's timeout by 5m"),
    bind(&[Key::char('O')], C::Accept, OpenRun, "accept check", "accept a failed check, with a reason"),
    bind(
        &[Key::char('m')],
        C::Moved,
        OpenRun,
        "evicted pods",
        "show the run's evicted pods and their replacements",
    ),
    bind(
        &[Key::char('I')],
        C::Settle,
        OpenRun,
        "",
        "set the wait before the final check, or between nodes in a roll",
    ),
    bind(&[Key::char('B')], C::Block, Everywhere, "resolve", "show blocked evictions and their remedies"),
    bind(
        &[Key::char('v')],
        C::Cause,
        Everywhere,
        "log",
        "show the log that explains an unhealthy node or a blocker",
    ),
    bind(&[Key::char('C')], C::Run(Kind::Cordon), NODES, "cordon", "cordon the selected or marked nodes"),
    bind(
        &[Key::char('U')],
        C::Run(Kind::Uncordon),
        NODES,
        "uncordon",
        "uncordon the selected or marked nodes",
    ),
    bind(
        &[Key::char('U')],
        C::Run(Kind::Uncordon),
        KeyScope::In(&[Pane::Run]),
        "uncordon",
        "uncordon the node that the finished run has left cordoned",
    ),
    bind(&[Key::char('D')], C::Run(Kind::Drain), NODES, "drain", "drain the selected or marked nodes"),
    bind(
        &[Key::char('D')],
        C::Run(Kind::Defrag),
        KeyScope::In(&[Pane::Etcd]),
        "defragment",
        "defragment etcd, one member at a time",
    ),
    bind(
        &[Key::char('R')],
        C::Run(Kind::Reboot),
        NODES,
        "reboot",
        "reboot the selected node, or the marked nodes in sequence",
    ),
    bind(
        &[Key::char('W')],
        C::RollNeeded,
        NODES,
        "roll needed",
        "reboot the nodes that need it, as found by b",
    ),
    bind(&[Key::char('t')], C::Timeline, ROLLING_UPDATE, "events", "list the rolling update's events"),
    bind(
        &[Key::char('F')],
        C::Assist,
        ROLLING_UPDATE,
        "unblock",
        "start successors when a PDB blocks; again to stop",
    ),
    bind(
        &[Key::new(Code::Enter)],
        C::Details,
        Everywhere,
        "details",
        "show details of the selected row, or a node's pods",
    ),
    bind(&[Key::char('d')], C::Describe, ROWS, "describe", "describe the selected node, pod or PDB"),
    bind(&[Key::char('y')], C::Yaml, ROWS, "YAML", "show the YAML of the selected node, pod or PDB"),
    bind(
        &[Key::char('d')],
        C::Describe,
        LOG_AND_RUN,
        "",
        "describe the node of the selected step or log line",
    ),
    bind(
        &[Key::char('S')],
        C::Run(Kind::Snapshot),
        Everywhere,
        "snapshot",
        "take and verify an etcd snapshot",
    ),
    bind(
        &[Key::char('/')],
        C::Filter,
        LISTS,
        "filter",
        "filter rows by word or regular expression, !word, column:value (state:cordoned; level:warn in the log) or label selector (pool=gpu,zone in (a,b))",
    ),
    bind(&[Key::char('s'), Key::char('o')], C::Sort, ROWS, "sort", "sort by the next column"),
    bind(&[Key::char('r')], C::Reverse, ROWS, "", "reverse the sort order"),
    bind(&[Key::char(' ')], C::Mark, NODES, "mark", "mark the selected row"),
    bind(&[Key::char('c'), Key::ctrl('y')], C::Copy, Everywhere, "copy", "copy the selected name or line"),
    bind(&[Key::char('y')], C::Copy, LOG_AND_RUN, "", "copy the selected log line or step command"),
    bind(
        &[Key::char('e')],
        C::Report,
        RUNS,
        "report",
        "copy the summary of the open run or the update as Markdown",
    ),
    bind(&[Key::char('j'), Key::new(Code::Down)], C::Down, Everywhere, "", "next row"),
    bind(&[Key::char('k'), Key::new(Code::Up)], C::Up, Everywhere, "", "previous row"),
    bind(&[Key::char('g'), Key::new(Code::Home)], C::Top, Everywhere, "", "first row"),
    bind(&[Key::char('G'), Key::new(Code::End)], C::Bottom, Everywhere, "", "last row, or follow the log"),
    bind(&[Key::ctrl('d')], C::HalfDown, Everywhere, "", "half page down"),
    bind(&[Key::ctrl('u')], C::HalfUp, Everywhere, "", "half page up"),
    bind(&[Key::new(Code::PageDown), Key::ctrl('f')], C::PageDown, Everywhere, "", "page down"),
    bind(&[Key::new(Code::PageUp), Key::ctrl('b')], C::PageUp, Everywhere, "", "page up"),
    bind(&[Key::new(Code::Tab)], C::NextPane, Everywhere, "pane", "next pane"),
    bind(&[Key::new(Code::BackTab)], C::PriorPane, Everywhere, "", "previous pane"),
    bind(&[Key::char('1')], C::Focus(Pane::Nodes), Everywhere, "", "nodes"),
    bind(&[Key::char('2')], C::Focus(Pane::Etcd), Everywhere, "", "etcd members"),
    bind(&[Key::char('3')], C::Focus(Pane::Budgets), Everywhere, "", "PodDisruptionBudgets"),
    bind(&[Key::char('4')], C::Focus(Pane::Log), Everywhere, "", "log"),
    bind(&[Key::char('5')], C::Focus(Pane::Run), Everywhere, "", "steps of the current or last run"),
    bind(&[Key::char('6')], C::Focus(Pane::WatchedUpdate), Everywhere, "", "rolling update, by any tool"),
    bind(&[Key::char('l')], C::Lock, Everywhere, "", "show the maintenance lock; adopt or clear a stale one"),
    bind(&[Key::char('!')], C::Problem, Everywhere, "", "list the cluster's problems, causes first"),
    bind(&[Key::char('z')], C::Zoom, Everywhere, "", "toggle pane zoom"),
    bind(&[Key::char('n')], C::NextRun, Everywhere, "", "show the next run"),
    bind(&[Key::new(Code::Esc)], C::Back, Everywhere, "", "close, clear the filter and marks, or go back"),
    bind(&[Key::char(':')], C::Palette, Everywhere, "command", "enter a command, such as `:drain worker-1`"),
    bind(&[Key::char('?')], C::Help, Everywhere, "help", "show key bindings"),
    bind(
        &[Key::char('a')],
        C::Answer,
        Everywhere,
        "",
        "open the SSH prompt (passphrase or unknown host key)",
    ),
    bind(
        &[Key::char('x')],
        C::Shell,
        KeyScope::In(&[Pane::Nodes, Pane::Etcd, Pane::Run]),
        "shell",
        "open a shell on the selected node (SSH or kubectl debug)",
    ),
    bind(&[Key::char('p')], C::Power, NODES, "", "query the selected machine's power state (BMC)"),
    bind(&[Key::char('b')], C::Needs, NODES, "", "check which hosts need a reboot (marked, or all)"),
    bind(
        &[Key::char('w'), Key::ctrl('w')],
        C::Record,
        Everywhere,
        "",
        "record this session for a bug report, without secrets",
    ),
    bind(&[Key::ctrl('r')], C::Reconnect, Everywhere, "", "reload the kubeconfig and reconnect"),
    bind(
        &[Key::char('q'), Key::ctrl('c')],
        C::Quit,
        Everywhere,
        "quit",
        "quit; prompts first if a run is active",
    ),
];

/// Returns all bindings of a preset, with the preset's own bindings first.
pub fn bindings(preset: Preset) -> impl Iterator<Item = &'static Binding> {
    let overrides: &[Binding] = match preset {
        Preset::Default => &[],
        Preset::K9s => K9S,
    };
    overrides.iter().chain(COMMON)
}
