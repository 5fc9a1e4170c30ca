//! `pitstop explain`: describes checks and remedies without a cluster or a configuration.
//!
//! The text is in `explain.txt`. `== NAME` starts an entry, which has a line of details, a line of advice
//! after `> `, and any number of commands after `$ `. Summaries and override rules come from the tables of
//! checks and remedies.

use crate::domain::base::text::capitalize;
use crate::domain::base::typo::{did_you_mean, is_equivalent};
use crate::domain::health::gate::check_label;
use crate::domain::health::gate::{GateGroup, Persistence, Unacceptable};
use crate::domain::{Exit, Failure, FailureKind, GateId, Remedy, Severity};
use crate::output::text::{width, wrap_labeled};
use crate::output::{Format, print_json, print_line};
use serde::Serialize;

const TEXT: &str = include_str!("explain.txt");

/// The documentation of one check or remedy. Field names are stable.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Entry {
    pub name: String,
    /// `check`, `upgrade-check`, `finding` or `remedy`.
    pub kind: &'static str,
    /// The condition under which a check passes, or what a remedy does.
    pub summary: &'static str,
    pub details: &'static str,
    /// How to fix a failed check, or when to use a remedy.
    pub advice: &'static str,
    /// Example commands, with placeholders in uppercase.
    pub commands: Vec<String>,
    /// Whether and how a check can be overridden, or how a remedy is applied.
    pub usage: String,
}

impl Entry {
    fn new(name: &str, kind: &'static str, summary: &'static str, usage: String) -> Self {
        let mut lines = TEXT.lines().skip_while(|line| line.strip_prefix("== ") != Some(name)).skip(1);
        let details = lines.next().unwrap_or_default();
        let advice = lines.next().and_then(|line| line.strip_prefix("> ")).unwrap_or_default();
        let commands = lines.map_while(|line| line.strip_prefix("$ ")).map(str::to_owned).collect();
        Self { name: name.to_owned(), kind, summary, details, advice, commands, usage }
    }

    /// Returns the labels of `advice` and `usage`.
    pub fn labels(&self) -> [&'static str; 2] {
        if self.kind == "remedy" { ["When", "How"] } else { ["Fix", "Override"] }
    }

    fn format(&self) -> String {
        let row = |label: &str, text: &str| wrap_labeled(&format!("  {label:<10}"), text, width()).join("\n");
        let [advice, usage] = self.labels();
        let mut lines = wrap_labeled(&format!("{}: ", self.name), self.summary, width());
        lines.extend([String::new(), row("Details", self.details), row(advice, self.advice)]);
        lines.extend(self.commands.iter().map(|command| format!("{:14}{command}", "")));
        lines.push(row(usage, &self.usage));
        lines.join("\n")
    }
}

/// The heading of each kind of entry, in display order.
pub const KINDS: [(&str, &str); 4] = [
    ("check", "Cluster and host checks"),
    ("upgrade-check", "Upgrade checks"),
    ("finding", "Findings"),
    ("remedy", "Remedies"),
];

/// Returns the entries of all checks in table order, then those of all remedies from safest to riskiest.
pub fn entries() -> Vec<Entry> {
    let groups = [GateGroup::Check, GateGroup::Upgrade, GateGroup::Finding].into_iter().zip(KINDS);
    let checks = groups.flat_map(|(group, (kind, _))| {
        GateId::all_in(group)
            .map(move |id| Entry::new(id.as_str(), kind, id.description(), describe_override(&id)))
    });
    let remedies =
        Remedy::ALL.map(|remedy| Entry::new(remedy.name(), "remedy", remedy.title(), describe_use(remedy)));
    checks.chain(remedies).collect()
}

fn describe_override(id: &GateId) -> String {
    let how = format!("add --accept {id}=\"REASON\", or press O in the console");
    match (id.unacceptable(false), id.unacceptable(true)) {
        _ if id.weight() == Severity::Advisory => {
            "Not needed. It is reported but never stops a run.".to_owned()
        }
        (None, None) if id.persistence() == Persistence::Final => {
            format!("Only if the result is unknown: {how}.")
        }
        (None, None) => format!("{}.", capitalize(&how)),
        (None, Some(why)) => {
            format!("Only before the reboot: {how}. Not after it, because {}.", why.message())
        }
        (Some(why), None) => {
            format!("Only after the reboot: {how}. Not before it, because {}.", why.message())
        }
        (Some(Unacceptable::Unlisted), Some(_)) => "Not possible.".to_owned(),
        (Some(why), Some(_)) => format!("Not possible, because {}.", why.message()),
    }
}

fn describe_use(remedy: Remedy) -> String {
    if !remedy.is_automated() {
        return "Manual. The list of remedies for a PDB shows the commands (press B in the console)."
            .to_owned();
    }
    if remedy == Remedy::SkipPod {
        return "Press B in the console that runs the drain, or drain with --pod-selector.".to_owned();
    }

    let mut text = format!("Press B in the console, or add --remedy {remedy} to a resolve run.");
    if remedy.makes_temporary_change() {
        text += " The change is journaled and reverted afterward.";
    }
    if remedy.weakens_protection() {
        text += " You must type a name to confirm it. If another member is down, it also needs --accept.";
    }
    text
}

/// Finds an entry by its name, with or without a rule code such as `V7-`.
fn find(all: &[Entry], name: &str) -> Result<Entry, Failure> {
    let label = |entry: &Entry| check_label(&GateId::from(&entry.name)).to_owned();
    let general = GateId::from(name).general();
    let found = all
        .iter()
        .find(|entry| is_equivalent(&entry.name, general.as_str()) || is_equivalent(&label(entry), name));
    found.cloned().ok_or_else(|| {
        let labels: Vec<String> = all.iter().map(label).collect();
        let hint = did_you_mean(name, labels.iter().map(String::as_str))
            .unwrap_or_else(|| format!("to list all names, run {}", crate::cmd!("pitstop explain")));
        Failure::new(FailureKind::NotFound, format!("no check or remedy is named {name:?}")).with_hint(hint)
    })
}

/// Prints the entries for `names`, or a list of all entries if there are none.
pub fn explain(names: &[String], format: Format) -> Result<Exit, Failure> {
    let all = entries();
    let found: Vec<Entry> = names.iter().map(|name| find(&all, name)).collect::<Result<_, _>>()?;
    let list = |(kind, title): (&str, &str)| {
        let rows = all.iter().filter(|entry| entry.kind == kind);
        let rows = rows.map(|entry| format!("\n  {:<28}{}", entry.name, entry.summary));
        format!("{title}:{}", rows.collect::<String>())
    };

    match format {
        Format::Json => {
            print_json(&serde_json::json!({ "entries": if names.is_empty() { &all } else { &found } }))?;
        }
        Format::Text if names.is_empty() => print_line(&KINDS.map(list).join("\n\n"))?,
        Format::Text => print_line(&found.iter().map(Entry::format).collect::<Vec<_>>().join("\n\n"))?,
    }
    Ok(Exit::Done)
}
