//! Builds the key hints for the footer and the help, including why a key is currently unavailable.

use super::{Binding, Command, Key, KeyScope, bindings, command_for_key};
use crate::dialogs::dead_node;
use crate::dialogs::text_input::{acceptable_checks, has_pending_wait};
use crate::model::{Model, Pane};
use crate::status::blocks::pdb_to_open;
use crate::status::needs;
use crate::status::phase::source_state;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::cluster::host::RebootNeed;
use pitstop_domain::run::access;
use pitstop_domain::run::remote::Contact;
use pitstop_domain::{Kind, NodeRow, RunState, RunView, Source, Stamp, StepKind, WindowState};

/// A key and its description, as shown in the footer or the help.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hint {
    pub key: Option<Key>,
    /// The keys as display text, such as `N` or `j Down`.
    pub keys: String,
    /// The label in the footer, or the description in the help.
    pub label: String,
    /// Why the key is currently unavailable, if it is. Such hints are dimmed.
    pub disabled_reason: Option<String>,
}

/// Returns the footer hints, with the open run's keys before the pane's keys. Unavailable run keys are
/// omitted, while unavailable pane keys are dimmed.
pub fn footer_hints(model: &Model) -> Vec<Hint> {
    let mut hints: Vec<Hint> = bindings(model.setup.preset)
        .filter(|binding| !binding.label.is_empty() && is_offered(model, binding))
        .filter(|binding| {
            let is_optional = binding.scope == KeyScope::OpenRun
                || matches!(binding.command, Command::Block | Command::Cause | Command::RollNeeded);
            !is_optional || rejection_reason(model, binding.command).is_none()
        })
        .filter_map(|binding| Some((binding, usable_keys(model, binding).next()?)))
        .map(|(binding, key)| Hint {
            key: Some(key),
            keys: key.to_string(),
            label: binding.label.to_owned(),
            disabled_reason: rejection_reason(model, binding.command),
        })
        .collect();

    if crate::status::outcome::returns_to_update(model) {
        let key = Key::new(super::Code::Esc);
        let label = "back to the update".to_owned();
        hints.insert(0, Hint { key: Some(key), keys: key.to_string(), label, disabled_reason: None });
    }
    hints
}

/// Returns the footer hints while the run pane holds a confirmation. Each leaves it unanswered.
pub fn prompt_footer_hints() -> [Hint; 7] {
    [
        ('1', "nodes"),
        ('2', "etcd"),
        ('3', "PDBs"),
        ('4', "log"),
        ('!', "problems"),
        (':', "command"),
        ('?', "help"),
    ]
    .map(|(key, label)| Hint {
        key: Some(Key::char(key)),
        keys: key.to_string(),
        label: label.to_owned(),
        disabled_reason: None,
    })
}

fn is_offered(model: &Model, binding: &Binding) -> bool {
    match binding.command {
        _ if !binding.scope.applies_to(model.focus) => false,
        // The hosts of the demo have no shell.
        Command::Shell => model.setup.demo.is_none(),
        Command::Run(Kind::Uncordon) if model.focus == Pane::Run => {
            crate::status::outcome::left_cordoned(model).is_some()
        }
        _ => true,
    }
}

/// Returns the keys that apply now with their short labels, for the first screen of the help.
pub fn current_keys(model: &Model) -> Vec<(String, String)> {
    let mut keys = Vec::new();
    for binding in bindings(model.setup.preset) {
        let label = match binding.command {
            Command::Problem => "problems",
            Command::Lock => "lock",
            Command::Needs => "needs reboot?",
            Command::Extend => "extend timeout",
            Command::Answer => "SSH prompt",
            Command::Zoom => "zoom",
            Command::Back => "back",
            Command::Down => "down",
            Command::Up => "up",
            Command::Focus(pane) => pane.label(),
            Command::Help => "",
            _ => binding.label,
        };

        let applies = is_offered(model, binding) && rejection_reason(model, binding.command).is_none();
        if applies
            && !label.is_empty()
            && let Some(key) = usable_keys(model, binding).next()
        {
            keys.push((key.to_string(), label.to_owned()));
        }
    }
    keys
}

/// Returns the keys of `binding`, except those that the preset rebinds in the focused pane.
fn usable_keys(model: &Model, binding: &Binding) -> impl Iterator<Item = Key> {
    binding.keys.iter().copied().filter(|key| {
        !binding.scope.applies_to(model.focus)
            || command_for_key(model.setup.preset, model.focus, *key) == Some(binding.command)
    })
}

/// Returns the help sections: keys available now, navigation keys, keys of other panes, and then unavailable
/// keys grouped by reason.
pub fn help_sections(model: &Model) -> Vec<(String, Vec<Hint>)> {
    let mut sections: Vec<(String, Vec<Hint>)> =
        ["Available", "Navigation", "Other panes"].map(|title| (title.to_owned(), Vec::new())).into();
    for binding in bindings(model.setup.preset) {
        let is_in_scope = binding.scope.applies_to(model.focus);
        let keys: Vec<Key> = usable_keys(model, binding).collect();
        if keys.is_empty() {
            continue;
        }

        let disabled_reason = rejection_reason(model, binding.command);
        let title = match &disabled_reason {
            Some(reason) => format!("Unavailable: {reason}"),
            None if is_navigation(binding.command) => "Navigation".to_owned(),
            None if is_in_scope => "Available".to_owned(),
            None => "Other panes".to_owned(),
        };

        let hint = Hint {
            key: keys.first().copied(),
            keys: keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
            label: binding.help.to_owned(),
            disabled_reason,
        };

        match sections.iter_mut().find(|(existing, _)| *existing == title) {
            Some((_, hints)) => hints.push(hint),
            None => sections.push((title, vec![hint])),
        }
    }

    sections.retain(|(_, hints)| !hints.is_empty());
    sections
}

fn is_navigation(command: Command) -> bool {
    use Command as C;

    matches!(
        command,
        C::Focus(_)
            | C::NextPane
            | C::PriorPane
            | C::Up
            | C::Down
            | C::Top
            | C::Bottom
            | C::PageUp
            | C::PageDown
            | C::HalfUp
            | C::HalfDown
    )
}

/// Returns why `command` is currently unavailable regardless of its target, or `None` if it can be attempted.
pub fn rejection_reason(model: &Model, command: Command) -> Option<String> {
    use Command as C;

    match command {
        C::Run(kind) if kind.rules().changes_cluster && model.setup.policy.read_only => {
            Some("this console is read-only".to_owned())
        }
        C::Run(kind) if !kind.rules().cuts_power && !model.known.has_kubeconfig => {
            Some("not connected; could not read the kubeconfig".to_owned())
        }
        C::Run(kind) => access::denial_reason(&model.known.access, kind),
        C::Reconnect if model.own_live_runs().next().is_some() => {
            Some("an operation is in progress".to_owned())
        }
        C::Answer if model.known.ssh_prompts.is_empty() => Some("no pending SSH prompts".to_owned()),
        C::Unfinished if model.known.unfinished.is_empty() => Some("no interrupted runs".to_owned()),
        C::Moved if model.open.is_none_or(|op| !model.evicted_pods.contains_key(&op)) => {
            Some("no drain is open".to_owned())
        }
        C::Needs if needs::uses_host_pods(model) => rejection_reason(model, C::Run(Kind::Query)),
        C::Needs if source_state(model, Source::Ssh) == SourceState::Absent => {
            Some("checking for pending reboots requires SSH, or --via pod".to_owned())
        }
        C::RollNeeded => rejection_reason(model, C::Run(Kind::Roll)).or_else(|| {
            let is_due = |row: &NodeRow| needs::current(model, row).is_some_and(RebootNeed::is_due);
            let mut checked =
                model.known.reboot_needs.keys().filter_map(|node| model.known.cluster.nodes.get(node));
            (!checked.any(is_due)).then(|| "no node is known to need a reboot; press b to check".to_owned())
        }),
        C::Block if pdb_to_open(model).is_none() && dead_node::to_resolve(model).is_none() => {
            // Only a forecast asks the webhooks.
            let cluster = &model.known.cluster;
            let has_pods =
                |row: &&NodeRow| cluster.pods().on_node(&row.name).iter().any(|pod| pod.needs_eviction());
            Some(match cluster.nodes.values().filter(|row| row.cordoned).find(has_pods) {
                Some(row) => {
                    format!("no PDB blocks {}, but pods remain; D on it checks webhooks too", row.name)
                }
                None => "no blocked evictions; press 3 to list PDBs".to_owned(),
            })
        }
        C::Cause
            if crate::status::cause::current(model).is_none()
                && crate::model::startup::node_to_explain(model).is_none()
                && !crate::status::ranking::has_failing_pod(model) =>
        {
            Some("no unhealthy node or blocking pod".to_owned())
        }
        C::Report if model.focus == Pane::WatchedUpdate => {
            (!model.watch.update.is_recognized()).then(|| "no rolling update".to_owned())
        }
        C::Report if model.open_run().is_none() => Some("no run is open".to_owned()),
        C::Focus(Pane::Run)
            if model.shows_unfinished()
                || model.shows_colleagues_run()
                || !model.background_runs.is_empty() =>
        {
            None
        }
        C::NextRun | C::Focus(Pane::Run) if model.runs.is_empty() => Some("no runs yet".to_owned()),
        C::Extend => crate::status::phase::extendable_step(model)
            .is_none()
            .then(|| "no step with a timeout is running".to_owned()),
        command if command.is_run_command() => run_rejection_reason(model, command),
        _ => None,
    }
}

/// Returns whether the run found the maintenance window closed and it has not opened since.
fn is_window_closed(run: &RunView, now: Stamp) -> bool {
    match &run.window {
        WindowState::Closed { opens: Some(opens), .. } => now < opens.at,
        window => !window.is_open(),
    }
}

fn run_rejection_reason(model: &Model, command: Command) -> Option<String> {
    use RunState as S;

    let Some(run) = model.open_run() else { return Some("no run is open".to_owned()) };
    if run.state.is_terminal() {
        return Some(format!("run {} has ended", run.op));
    }

    let step = run.current().and_then(|index| run.steps.get(index));
    let reject = |reason: &str| Some(reason.to_owned());
    match (&run.contact, command) {
        (None, _) => {}
        _ if model.setup.policy.read_only => return reject("this console is read-only"),
        (_, Command::HandOver) => return reject("the run is detached; anyone can attach to it"),
        (_, Command::Pause) if run.paused_by.is_some() => return reject("already paused"),
        // The next runner takes a pause.
        (Some(Contact::Live | Contact::HandingOver), Command::Pause) if !run.is_aborting() => return None,
        (Some(Contact::Live), _) => {}
        (Some(contact), _) => return Some(format!("cannot send commands: {}", contact.label())),
    }

    match command {
        _ if run.is_handing_over() => reject("the run is being handed over"),
        Command::Abort | Command::HandOver if run.is_aborting() => reject("the run is aborting"),
        Command::Confirm if !matches!(run.state, S::Waiting | S::Paused) => {
            reject("no step is awaiting confirmation")
        }
        Command::Automatic if run.automatic && run.paused_by.is_none() => {
            reject("already running automatically")
        }
        // Undo steps do not wait for the maintenance window.
        Command::Automatic
            if is_window_closed(run, model.now) && !run.steps.iter().any(|view| view.is_undo) =>
        {
            Some(run.window.describe())
        }
        Command::Automatic if run.state == S::Failed => reject("a step failed; retry, skip or abort"),
        Command::Pause if run.state == S::Paused => reject("already paused"),
        Command::Retry if run.state != S::Failed => reject("no failed step"),
        Command::Skip if run.state == S::Running => reject("a step is in progress"),
        Command::Skip if step.is_none_or(|view| !view.step.may_skip) => {
            reject("the plan does not allow skipping this step")
        }
        Command::Accept if acceptable_checks(run.check_target().0).next().is_none() => {
            reject("no check can be accepted")
        }
        Command::Last if step.is_none_or(|view| view.step.kind != StepKind::NodeRun || view.is_undo) => {
            reject("no node can be postponed now")
        }
        Command::Settle if !has_pending_wait(run) => reject("no final check is pending"),
        _ => None,
    }
}
