//! Renders a run report as Markdown, for use in tickets or chat.

use super::steps::verdict;
use super::{RunReport, escape};
use crate::domain::checklist::Count;
use crate::domain::found::LeftDifference;
use crate::domain::ids::NodeName;
use crate::domain::run::text::{outcome, probe};
use crate::domain::run::{Outcome, RunCommand};
use crate::domain::time::{Stamp, brief};
use std::fmt::Write;
use std::time::Duration;

fn clock(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| "-".to_owned(), |at| at.strftime("%Y-%m-%d %H:%M:%SZ").to_string())
}

fn span(ms: u64) -> String {
    brief(Duration::from_millis(ms))
}

/// Renders the report as a Markdown document. Empty sections are omitted.
pub fn markdown(account: &RunReport) -> String {
    let mut page = Markdown::default();
    head(&mut page, account);
    accepted(&mut page, account);
    steps(&mut page, account);
    rehearsed(&mut page, account);
    turns(&mut page, account);
    decisions(&mut page, account);
    gates(&mut page, account);
    probes(&mut page, account);
    components(&mut page, account);
    predictions(&mut page, account);
    changes(&mut page, account);
    page.list("As found, as left", account.compared.iter().map(LeftDifference::words));
    if account.left.is_empty() {
        let result = account.result.as_ref().map(|result| format!("nothing to undo: {result}"));
        page.list("Left changed", [result.unwrap_or_else(|| "nothing".to_owned())]);
    } else {
        page.list("Left changed", account.left.iter().cloned());
    }
    page.list(
        "Timeline",
        account.timeline.iter().map(|moment| format!("{} {}", clock(moment.at), moment.text)),
    );
    page.text
}

fn steps(page: &mut Markdown, account: &RunReport) {
    let rows = account.steps.iter().map(|step| {
        let name = if step.is_undo { format!("undo: {}", step.label) } else { step.label.to_owned() };
        let unfinished = if step.attempts.is_empty() { "not reached" } else { "not finished" };
        let how = step.outcome.as_ref().map_or_else(|| unfinished.to_owned(), outcome);
        let attempts = step.attempts.len().to_string();
        vec![step.number.to_string(), name, how, span(step.took_ms), attempts]
    });
    page.table("Steps", &["#", "step", "how it ended", "took", "attempts"], rows);
}

fn rehearsed(page: &mut Markdown, account: &RunReport) {
    let rows = account.steps.iter().filter_map(|step| {
        let said = step.rehearsed.as_ref()?;
        let node = step.node.as_ref().map(|node| format!(" {node}")).unwrap_or_default();
        let was = match &step.outcome {
            None => "not reached".to_owned(),
            Some(outcome @ Outcome::Failed(_)) => {
                format!("{}; {}", span(step.took_ms), crate::domain::run::text::outcome(outcome))
            }
            Some(_) => span(step.took_ms),
        };
        Some(vec![format!("{}. {}{node}", step.number, step.label), said.words(), was])
    });
    page.table("Rehearsed, and as it was", &["step", "rehearsed", "was"], rows);
}

fn turns(page: &mut Markdown, account: &RunReport) {
    let rows = account.turns.iter().map(|turn| {
        let node = turn.nodes.first().map_or_else(String::new, |node| node.0.clone().into());
        let failed = turn.steps.iter().find_map(|step| match &step.outcome {
            Some(outcome @ Outcome::Failed(_)) => {
                Some(format!("{}: {}", step.label, crate::domain::run::text::outcome(outcome)))
            }
            _ => None,
        });
        let how = failed.map_or_else(String::new, |why| format!("; {why}"));
        vec![
            node,
            format!("{}{how}", turn.state.word()),
            span(turn.took_ms()),
            clock(turn.started),
            turn.id.0.clone(),
        ]
    });
    page.table("Nodes", &["node", "how its run ended", "took", "began", "run"], rows);
}

fn decisions(page: &mut Markdown, account: &RunReport) {
    let rows = account.decisions.iter().map(|one| {
        let step = format!("{}. {}", one.step, one.name);
        vec![clock(one.at), one.by.clone(), step, one.words.clone()]
    });
    page.table("Confirmations and decisions", &["when", "who", "step", "what"], rows);
}

fn gates(page: &mut Markdown, account: &RunReport) {
    let rows = account.steps.iter().flat_map(|step| {
        step.gates.iter().map(|read| {
            vec![
                format!("{}. {}", step.number, step.label),
                read.gate.name.to_string(),
                verdict(&read.gate.verdict),
                read.gate.evidence.clone(),
                format!("{} times, {} not passed", read.readings, read.closed),
                read.age_ms.map_or_else(|| "-".to_owned(), span),
            ]
        })
    });
    page.table("Gates", &["step", "gate", "verdict", "evidence", "read", "age"], rows);
}

fn probes(page: &mut Markdown, account: &RunReport) {
    let rows = account.probes.iter().map(|one| {
        let words = probe(one.moment, &one.reading);
        vec![clock(one.at), one.moment.word().to_owned(), one.reading.target.clone(), words]
    });
    page.table("Probes", &["when", "", "asked", "what it said"], rows);
}

fn components(page: &mut Markdown, account: &RunReport) {
    let of = |count: Count| format!("{} of {}", count.ready, count.expected);
    let rows = account.components.iter().map(|one| {
        let verdict = if one.is_fine() || one.is_unknown { "" } else { "fewer than before" };
        let before = one.before.map_or_else(|| "not counted".to_owned(), of);
        let now = if one.is_unknown { "not counted".to_owned() } else { of(one.now) };
        vec![one.name.clone(), before, now, verdict.to_owned()]
    });
    page.table("Checklist", &["component", "before", "counted last", ""], rows);
}

fn predictions(page: &mut Markdown, account: &RunReport) {
    let rows = account
        .predictions
        .iter()
        .map(|one| vec![one.pod.to_string(), one.predicted.clone(), one.happened.clone()]);
    page.table("Predicted, and what happened", &["pod", "predicted", "what happened"], rows);
}

fn changes(page: &mut Markdown, account: &RunReport) {
    let rows = account.changes.iter().map(|one| {
        let answer = match one.done {
            Some(true) => "done".to_owned(),
            Some(false) => format!("refused: {}", one.answer),
            None => "not seen: the process ended first".to_owned(),
        };
        vec![clock(one.at), one.step.to_string(), one.change.clone(), answer]
    });
    page.table("Changes", &["asked", "step", "change", "answer"], rows);
}

fn head(page: &mut Markdown, account: &RunReport) {
    let nodes: Vec<&str> = account.nodes.iter().map(NodeName::as_str).collect();
    let title = format!("{} {}: {}", account.what, nodes.join(", "), account.state.word());
    page.line(&format!("# {}", escape::text(&title)));
    page.line("");
    if let Some(result) = &account.result {
        page.item(result);
    }
    let (id, context) = (escape::code(account.id.as_str()), escape::code(&account.context));
    page.line(&format!("- run: {id} in context {context}"));
    if let Some(flags) = &account.missing_flags {
        page.line(&format!("- recorded commands in this report need {}", escape::code(flags)));
    }
    let until = account.ended.map_or_else(|| "not ended".to_owned(), clock);
    let took = span(account.took_ms());
    page.line(&format!("- from {} to {until}, {took}", clock(account.started)));
    for (at, one) in account.sessions.iter().enumerate() {
        let what = if at == 0 { "started" } else { "taken up again" };
        page.item(&format!(
            "{what} by {} at {} (confirmed: {}; pitstop {}, process {})",
            one.by,
            clock(one.at),
            one.confirmed,
            one.program,
            one.pid
        ));
    }
    let failed = account.steps.iter().find_map(|step| match &step.outcome {
        Some(Outcome::Failed(report)) => Some(format!("failed at {}: {}", step.label, report.line())),
        _ => None,
    });
    if let Some(line) = failed {
        page.item(&line);
    }
    if account.is_torn {
        page.line("- the last line of the journal is cut off (a process was killed)");
    }
}

fn accepted(page: &mut Markdown, account: &RunReport) {
    let list = account.decisions.iter().filter_map(|one| match &one.order {
        RunCommand::Accept { gate, reason, .. } => {
            Some(format!("{}: gate {gate} at {}, by {}: {reason}", clock(one.at), one.name, one.by))
        }
        _ => None,
    });
    page.list("Accepted although not passed", list);
}

#[derive(Default)]
struct Markdown {
    text: String,
}

impl Markdown {
    fn item(&mut self, text: &str) {
        self.line(&format!("- {}", escape::text(text)));
    }

    /// Writes Markdown as it is. Text from the run must be escaped first.
    fn line(&mut self, text: &str) {
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, "{text}");
    }

    fn list(&mut self, title: &str, lines: impl IntoIterator<Item = String>) {
        let mut lines = lines.into_iter().peekable();
        if lines.peek().is_none() {
            return;
        }
        self.line(&format!("\n## {title}\n"));
        for line in lines {
            self.item(&line);
        }
    }

    fn table(&mut self, title: &str, columns: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
        let mut rows = rows.into_iter().peekable();
        if rows.peek().is_none() {
            return;
        }
        self.line(&format!("\n## {title}\n"));
        self.line(&format!("| {} |", columns.join(" | ")));
        self.line(&format!("|{}", " --- |".repeat(columns.len())));
        for row in rows {
            let cells: Vec<String> = row.iter().map(|text| escape::text(text)).collect();
            self.line(&format!("| {} |", cells.join(" | ")));
        }
    }
}
