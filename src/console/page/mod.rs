//! Details pages, as lists of labeled lines. They are computed at render time, so they stay current.

mod budget;
mod etcd;
mod lock;
mod lost;
mod node;
mod pod;
mod source;
mod step;
mod story;
mod turn;

pub use node::head as node_head;

use super::dialog::resolve::offer_facts;
use super::dialog::{Fact, FactTone, Subject};
use super::model::Model;
use super::msg::UnfinishedRun;
use super::past::PastRun;
use crate::domain::ids::BudgetKey;
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::open_change::{OpenChange, OpenState};
use crate::domain::remedy::Remedy;
use crate::domain::run::RunState;
use crate::domain::time::{Stamp, age, spoken};

/// Returns the title of the page for `subject`.
pub fn title(subject: &Subject) -> String {
    match subject {
        Subject::Node(node) => format!("node {node}"),
        Subject::Pod(pod) => format!("pod {pod}"),
        Subject::Member(id) => format!("etcd member {id:x}"),
        Subject::Budget(key) => format!("budget {key}"),
        Subject::Way(key, remedy) => format!("{key}: {remedy}"),
        Subject::Unfinished => "Interrupted runs".to_owned(),
        Subject::Lock => "the maintenance lock".to_owned(),
        Subject::Runs => "Past runs, the newest first".to_owned(),
        Subject::Line(_) => "log line".to_owned(),
        Subject::Step(op, step) => format!("run {op}, step {}", step + 1),
        Subject::Turn(node) => format!("the turn of {node}"),
        Subject::Source(source) => format!("{source:?}: why nothing is shown"),
        Subject::Story => "What happened in this roll, the newest first".to_owned(),
    }
}

/// Returns the lines of the page for `subject`, or a placeholder if it no longer exists.
pub fn facts(model: &Model, subject: &Subject) -> Vec<Fact> {
    let facts = match subject {
        Subject::Node(name) => model.known.cluster.nodes.get(name).map(|row| node::facts(model, row)),
        Subject::Pod(pod) => pod::facts(model, pod),
        Subject::Member(id) => etcd::facts(model, *id),
        Subject::Budget(key) => model.known.cluster.budgets().get(key).map(|row| budget::facts(model, row)),
        Subject::Way(key, remedy) => way(model, key, *remedy),
        Subject::Unfinished => Some(unfinished(model)),
        Subject::Lock => Some(lock::facts(model)),
        Subject::Runs => Some(runs(model)),
        Subject::Line(number) => model.log.get(*number).map(|line| self::line(model, line)),
        Subject::Step(op, step) => step::facts(model, *op, *step),
        Subject::Turn(node) => turn::facts(model, node),
        Subject::Story => Some(story::facts(model)),
        Subject::Source(source) => Some(source::facts(model, *source)),
    };
    facts.unwrap_or_else(|| vec![Fact::toned(FactTone::Attention, "", "It does not exist any more")])
}

/// Describes a remedy's preconditions, impact and undo action, and whether it must be applied manually.
fn way(model: &Model, key: &BudgetKey, remedy: Remedy) -> Option<Vec<Fact>> {
    let offer = model.analysis(key)?.offer(remedy)?;
    let mut facts = vec![Fact::plain("way out", remedy.title())];
    if !remedy.is_carried_out() {
        let words = "You have to do this yourself";
        facts.push(Fact::toned(FactTone::Attention, "by you", words));
    }
    facts.extend(offer_facts(offer));
    Some(facts)
}

fn runs(model: &Model) -> Vec<Fact> {
    let line = |run: &PastRun| {
        let tone = if run.state == RunState::Done { FactTone::Plain } else { FactTone::Attention };
        let took = run.took.map(|took| format!(" in {}", spoken(took))).unwrap_or_default();
        let of = if run.context == model.setup.policy.context { "" } else { run.context.as_str() };
        Fact::toned(
            tone,
            &ago(model, run.at),
            format!("{} {}{took}  {of}  {}", run.title, run.state.word(), run.run),
        )
    };
    let past = &model.known.past.runs;
    let own = model.runs.iter().rev().filter(|run| past.iter().all(|known| known.run != run.id));
    let own = own.map(|run| {
        let words = format!("{} {}  {}", run.doing(), run.state.word(), run.id);
        Fact::plain(&ago(model, run.started), words)
    });
    let mut facts: Vec<Fact> = own.chain(past.iter().map(line)).collect();
    facts.push(match &facts[..] {
        [] => Fact::plain("", "no runs yet"),
        _ => Fact::toned(
            FactTone::Dim,
            "",
            format!("{}   the whole story of a run", crate::cmd!("pitstop runs report ID")),
        ),
    });
    facts
}

fn unfinished(model: &Model) -> Vec<Fact> {
    let all = &model.known.unfinished;
    let Some(earlier_run) = all.get(model.unfinished_at.min(all.len().saturating_sub(1))) else {
        return vec![Fact::plain("", "No interrupted runs")];
    };
    let mut facts = left(earlier_run);
    facts.push(Fact::plain("run", format!("{}: {}", earlier_run.run, earlier_run.words)));
    facts.push(Fact::plain("began", ago(model, earlier_run.at)));
    facts.push(Fact::plain("", ""));
    facts.extend(ways_of(model, earlier_run));
    if all.len() > 1 {
        let words = format!("the next one ({} of {})", model.unfinished_at + 1, all.len());
        facts.push(Fact::plain("Tab", words));
    }
    facts.push(Fact::plain("", ""));
    let id = &earlier_run.run;
    let _target = crate::domain::command::CommandTarget::current().for_context(&earlier_run.context).enter();
    facts.push(Fact::toned(FactTone::Dim, "typed", crate::cmd!("pitstop runs resume {}", id)));
    facts.push(Fact::toned(FactTone::Dim, "", crate::cmd!("pitstop runs abort {}", id)));
    facts.push(Fact::toned(FactTone::Dim, "", crate::cmd!("pitstop runs report {}", id)));
    facts
}

fn ways_of(model: &Model, earlier_run: &UnfinishedRun) -> Vec<Fact> {
    if earlier_run.context != model.setup.policy.context {
        let words = format!("it belongs to context {}: :ctx {0} goes there", earlier_run.context);
        return vec![Fact::toned(FactTone::Attention, "where", words)];
    }
    let resumes = match &earlier_run.obstacle {
        None => Fact::plain("N", "resume; nothing is done twice"),
        Some(why) => Fact::toned(FactTone::Dim, "N", format!("cannot be resumed: {why}")),
    };
    vec![resumes, Fact::plain("X", "undo, step by step")]
}

fn left(earlier_run: &UnfinishedRun) -> Vec<Fact> {
    if earlier_run.now.is_empty() {
        let mut facts = list(FactTone::Attention, "left", earlier_run.left.iter().cloned());
        facts.push(Fact::toned(FactTone::Dim, "now", "not checked yet"));
        return facts;
    }
    let line = |(at, one): (usize, &OpenChange)| {
        let tone = match &one.now {
            Some(OpenState::PutBack) | None => FactTone::Dim,
            Some(_) => FactTone::Attention,
        };
        Fact::toned(tone, if at == 0 { "left" } else { "" }, one.line())
    };
    earlier_run.now.iter().enumerate().map(line).collect()
}

fn line(model: &Model, line: &LogLine) -> Vec<Fact> {
    let tone = match line.level {
        Level::Info => FactTone::Plain,
        Level::Warn => FactTone::Attention,
        Level::Error => FactTone::Bad,
    };
    let from = match line.origin {
        Origin::Operation => "an operation of this console",
        Origin::Event => "a Kubernetes Event",
        Origin::System => "this console",
    };
    let mut facts = vec![Fact::plain("when", ago(model, line.at)), Fact::plain("from", from)];
    facts.extend(line.op.map(|op| Fact::plain("run", op.to_string())));
    facts.extend(line.node.as_ref().map(|node| Fact::plain("node", node.as_str())));
    facts.push(Fact::toned(tone, "text", &*line.text));
    facts
}

/// Formats the time since `at`, as in `3m12s ago`.
fn ago(model: &Model, at: Stamp) -> String {
    format!("{} ago", age(model.now.since(at)))
}

/// Creates one fact per line, with the label only on the first.
fn list(tone: FactTone, label: &str, lines: impl IntoIterator<Item = String>) -> Vec<Fact> {
    let label = |at: usize| if at == 0 { label } else { "" };
    lines.into_iter().enumerate().map(|(at, text)| Fact::toned(tone, label(at), text)).collect()
}
