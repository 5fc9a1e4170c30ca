//! Details pages, as lists of labeled lines. They are computed at render time, so they stay current.

mod budget;
mod checks;
mod describe;
mod document;
mod etcd;
pub mod evidence;
pub mod fetch;
mod forecast;
pub mod history;
pub(crate) mod keys;
mod lock;
mod lost_node;
mod node;
mod node_run;
mod pod;
pub(crate) mod preview;
mod problem_list;
mod problems;
mod rows;
mod source;
pub(crate) mod state;
mod step;
mod timeline;
pub(crate) mod view;

pub use node::summary_facts;
pub use rows::{body_height, fact_tone, frame_width, row_text, rows, text_width};
pub use state::{Fetch, PageState, Search};

use crate::dialogs::Dialog;
use crate::dialogs::confirm::resolve::offer_facts;
use crate::input::keymap::Command;
use crate::model::{Model, Pane};
use crate::panes;
use crate::update::msg::{Effect, UnfinishedRun};
use crate::update::{flash, pods};
use crate::widgets::fact::labeled_list;
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::base::time::format_age;
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{BudgetKey, LeftoverChange, LeftoverState, Level, LogLine, Origin, Remedy, Stamp};
use state::{Page, Subject};

/// Returns the title of the page for `subject`.
pub fn title(subject: &Subject) -> String {
    match subject {
        Subject::Node(node) => format!("Node {node}"),
        Subject::Pod(pod) => format!("Pod {pod}"),
        Subject::Member(id) => format!("etcd member {id:x}"),
        Subject::Budget(key) => format!("PDB {key}"),
        Subject::Remedy(key, remedy) => format!("{key}: {remedy}"),
        Subject::Unfinished => "Unfinished runs".to_owned(),
        Subject::Preflight => "Checks before the reboot".to_owned(),
        Subject::Problems => "Problems, causes first".to_owned(),
        Subject::Evidence(_) => "Evidence".to_owned(),
        Subject::Startup(node) => format!("Components of {node}"),
        Subject::HostLog(node, log) => format!("Log of {} on {node}, read from the host", log.name()),
        Subject::Lock => "Maintenance lock".to_owned(),
        Subject::Runs => "Run history (newest first)".to_owned(),
        Subject::Line(_) => "log line".to_owned(),
        Subject::Step(op, step) => format!("run {op}, step {}", step + 1),
        Subject::NodeRun(node) => format!("node run {node}"),
        Subject::Source(source) => format!("{source:?} connection status"),
        Subject::Yaml(object) => format!("{object}: YAML (read-only, secrets removed)"),
        Subject::Report(run) => format!("Report of run {run}"),
        Subject::Checks { .. } => "Cluster checks".to_owned(),
        Subject::Timeline => "Rolling update events (newest first)".to_owned(),
    }
}

/// Returns the lines of the page for `subject`, or a placeholder if it no longer exists.
pub fn facts(model: &Model, subject: &Subject) -> Vec<Fact> {
    let facts = match subject {
        Subject::Node(name) => model.known.cluster.nodes.get(name).map(|row| node::facts(model, row)),
        Subject::Pod(pod) => pod::facts(model, pod),
        Subject::Member(id) => etcd::facts(model, *id),
        Subject::Budget(key) => model.known.cluster.budgets().get(key).map(|row| budget::facts(model, row)),
        Subject::Remedy(key, remedy) => remedy_facts(model, key, *remedy),
        Subject::Unfinished => Some(unfinished_run_facts(model)),
        Subject::Lock => Some(lock::facts(model)),
        Subject::Problems
        | Subject::Evidence(_)
        | Subject::Preflight
        | Subject::Startup(_)
        | Subject::HostLog(..)
        | Subject::Runs
        | Subject::Yaml(_)
        | Subject::Report(_)
        | Subject::Checks { .. } => Some(vec![placeholder(model, subject)]),
        Subject::Line(number) => model.log.get(*number).map(|line| log_line_facts(model, line)),
        Subject::Step(op, step) => step::facts(model, *op, *step),
        Subject::NodeRun(node) => node_run::facts(model, node),
        Subject::Timeline => Some(timeline::facts(model)),
        Subject::Source(source) => Some(source::facts(model, *source)),
    };
    facts.unwrap_or_else(|| vec![Fact::with_tone(FactTone::Attention, "", "No longer exists")])
}

/// Describes a remedy's preconditions, impact and undo action, and whether it must be applied manually.
fn remedy_facts(model: &Model, key: &BudgetKey, remedy: Remedy) -> Option<Vec<Fact>> {
    let offer = model.analysis(key)?.offer(remedy)?;
    let mut facts = vec![Fact::plain("remedy", &*offer.title)];
    facts.extend(offer.advice.as_deref().map(|advice| Fact::plain("why", advice)));
    if !remedy.is_automated() {
        let text = "Apply this remedy manually";
        facts.push(Fact::with_tone(FactTone::Attention, "manual", text));
    }
    facts.extend(offer_facts(offer));
    facts.extend(labeled_list(FactTone::Dim, "manual", offer.commands.iter().cloned()));
    Some(facts)
}

/// Returns the line that a page shows in place of content that is still loading, could not be loaded or is
/// empty.
fn placeholder(model: &Model, subject: &Subject) -> Fact {
    match (model.page.content(subject), subject) {
        (Some(Err(failure)), _) => {
            Fact::with_tone(FactTone::Bad, "", format!("{} (press r to retry)", failure.to_line()))
        }
        (Some(Ok(_)), _) => Fact::plain("", "No runs have been started on this machine"),
        (None, Subject::Checks { .. }) => Fact::with_tone(FactTone::Dim, "", "Running checks…"),
        (None, _) => Fact::with_tone(FactTone::Dim, "", "Loading…"),
    }
}

fn unfinished_run_facts(model: &Model) -> Vec<Fact> {
    let all = &model.known.unfinished;
    let Some(run) = all.get(model.unfinished_at.min(all.len().saturating_sub(1))) else {
        return vec![Fact::plain("", "No interrupted runs")];
    };

    let mut facts = leftover_facts(run);
    facts.push(Fact::plain("run", format!("{}: {}", run.run, run.description)));
    facts.push(Fact::plain("started", format_ago(model, run.at)));
    facts.push(Fact::plain("", ""));
    facts.extend(unfinished_run_actions(model, run));

    if all.len() > 1 {
        let text = format!("next run ({} of {})", model.unfinished_at + 1, all.len());
        facts.push(Fact::plain("Tab", text));
    }
    facts.push(Fact::plain("", ""));

    let id = &run.run;
    let _target = pitstop_domain::base::command::CommandTarget::current().for_context(&run.context).enter();
    facts.push(Fact::with_tone(FactTone::Dim, "command", pitstop_domain::cmd!("pitstop runs resume {}", id)));
    facts.push(Fact::with_tone(FactTone::Dim, "", pitstop_domain::cmd!("pitstop runs abort {}", id)));
    facts.push(Fact::with_tone(FactTone::Dim, "", pitstop_domain::cmd!("pitstop runs report {}", id)));
    facts
}

fn unfinished_run_actions(model: &Model, run: &UnfinishedRun) -> Vec<Fact> {
    if run.context != model.setup.policy.context {
        let text = format!("this run is in context {}; switch with :ctx {0}", run.context);
        return vec![Fact::with_tone(FactTone::Attention, "context", text)];
    }
    let resumes = match &run.obstacle {
        None => Fact::plain("N", "resume; completed steps are not repeated"),
        Some(reason) => Fact::with_tone(FactTone::Dim, "N", format!("cannot resume: {reason}")),
    };
    vec![resumes, Fact::plain("X", "abort and undo its changes")]
}

fn leftover_facts(run: &UnfinishedRun) -> Vec<Fact> {
    if run.now.is_empty() {
        let mut facts = labeled_list(FactTone::Attention, "changes", run.left.iter().cloned());
        facts.push(Fact::with_tone(FactTone::Dim, "status", "not checked yet"));
        return facts;
    }
    let line = |(index, change): (usize, &LeftoverChange)| {
        let tone = match &change.now {
            Some(LeftoverState::PutBack) | None => FactTone::Dim,
            Some(_) => FactTone::Attention,
        };
        Fact::with_tone(tone, if index == 0 { "changes" } else { "" }, change.line())
    };
    run.now.iter().enumerate().map(line).collect()
}

fn log_line_facts(model: &Model, line: &LogLine) -> Vec<Fact> {
    let tone = match line.level {
        Level::Info => FactTone::Plain,
        Level::Warn => FactTone::Attention,
        Level::Error => FactTone::Bad,
    };

    let origin = match line.origin {
        Origin::Operation => "a run in this console",
        Origin::Event => "a Kubernetes Event",
        Origin::System => "this console",
    };
    let mut facts = vec![Fact::plain("time", format_ago(model, line.at)), Fact::plain("source", origin)];
    facts.extend(line.op.map(|op| Fact::plain("run", op.to_string())));
    facts.extend(line.node.as_ref().map(|node| Fact::plain("node", node.as_str())));
    facts.push(Fact::with_tone(tone, "message", &*line.text));
    facts
}

/// Formats the time since `at`, as in `3m12s ago`.
fn format_ago(model: &Model, at: Stamp) -> String {
    format!("{} ago", format_age(model.now.since(at)))
}

/// Opens the page for `subject` on top of the current dialog.
pub(crate) fn open(model: &mut Model, subject: Subject) {
    model.page.search = Search::default();
    model.dialogs.push(Dialog::Page(Page { subject, scroll: 0 }));
}

fn close(model: &mut Model) {
    model.page.search = Search::default();
    model.dialogs.pop();
    // A second press of the key that closed the page must not confirm the dialog below it.
    if let Some(prompt) = model.dialogs.last_mut().and_then(Dialog::prompt_mut) {
        prompt.shown = model.now;
    }
}

/// Opens the YAML of `object` if `command` is `Command::Yaml`, and its description otherwise.
pub(crate) fn open_object(model: &mut Model, command: Command, object: Option<ObjectRef>) -> Vec<Effect> {
    match object {
        None => flash(model, Level::Info, "No node, pod or PDB is selected"),
        Some(object) if command == Command::Yaml => open(model, Subject::Yaml(object)),
        Some(ObjectRef::Node(name)) => open(model, Subject::Node(name)),
        Some(ObjectRef::Budget(key)) => open(model, Subject::Budget(key)),
        Some(ObjectRef::Pod(key)) => return pods::open_page(model, key),
    }
    Vec::new()
}

/// Returns the object selected in the focused pane. An etcd member, a step or a log line selects its node.
pub(crate) fn selected_object(model: &Model) -> Option<ObjectRef> {
    let index = panes::selected_index(model, model.focus)?;
    let node = match model.focus {
        Pane::Budgets => {
            return Some(ObjectRef::Budget(panes::visible_budgets(model).get(index)?.key.clone()));
        }
        Pane::Nodes => &panes::visible_nodes(model).get(index)?.name,
        Pane::WatchedUpdate => &panes::visible_tracks(model).get(index)?.name,
        Pane::Etcd => panes::visible_members(model).get(index)?.node.as_ref()?,
        Pane::Log => panes::visible_log(model).get(index)?.1.node.as_ref()?,
        Pane::Run => {
            let run = model.open_run()?;
            run.steps.get(index)?.step.node.as_ref().or(run.nodes.first())?
        }
    };
    Some(ObjectRef::Node(node.clone()))
}
