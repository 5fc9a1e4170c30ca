//! The preflight result that the confirmation dialog shows.

use super::{ConfirmDialog, Toggle};
use crate::dialogs::Dialog;
use crate::model::Model;
use crate::update::msg::Effect;
use crate::widgets::fact::{Fact, FactTone, HINT, IMPACT, VERDICT, labeled_list};
use crate::widgets::text::width;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::inspection::{EvictionAnswer, PodFindings, Scaling};
use pitstop_domain::forecast::importance::Importance;
use pitstop_domain::run::summary::{Headline, Weight};
use pitstop_domain::{Failure, Gate, PodKey, Request, Stamp, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How old a result may become before an open dialog repeats the preflight.
const REFRESH: Duration = Duration::from_secs(30);
/// The same for a result that keeps the user from starting the run.
const REFRESH_WHILE_BLOCKED: Duration = Duration::from_secs(5);
/// The columns that the hint about `--surge` has for names, at a width of 80.
const MAX_HINTED_WIDTH: usize = 28;

/// What the engine's preflight found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PreflightResult {
    /// The run can start. `warnings` are findings that stop automatic mode, and other risks.
    Passed {
        checks: usize,
        warnings: Vec<String>,
        /// Why a drain will not finish, which the dialog's own forecast usually shows too.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        block: Option<String>,
        #[serde(default)]
        hosts: HostNotes,
    },
    /// The run would stop at a check that the user can override.
    Refused(Failure),
    /// The run would stop because of `faults` that wait for the next boot. The user can override that.
    WillNotReturn {
        verdict: String,
        faults: Vec<String>,
        warnings: Vec<String>,
        #[serde(default)]
        hosts: HostNotes,
    },
    /// The run would be refused, whatever the user accepts.
    Blocked(Failure),
    /// The cluster could not be read.
    Unknown(Failure),
}

/// What was checked on the hosts, and what has changed on them since their boot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNotes {
    pub lines: Vec<String>,
    /// The full lists, which Tab shows.
    pub details: Vec<String>,
}

impl HostNotes {
    fn facts(&self) -> Vec<Fact> {
        let mut facts = labeled_list(FactTone::Plain, "next boot", self.lines.clone());
        facts.extend(labeled_list(FactTone::Dim, "", self.details.clone()));
        facts
    }
}

/// What a preflight has read, whatever its result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    pub gates: Vec<Gate>,
    pub not_checked: Vec<String>,
    pub boot_warnings: Vec<String>,
    /// The scope of the next-boot check, and one line of what has changed since the boot.
    pub boot_notes: Vec<String>,
    /// Whether the SSH user's permissions have limited that check.
    pub is_boot_partial: bool,
    /// All that has changed since the boot.
    pub changed: Vec<String>,
    /// What the operators of the pods report, each with a label.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<(String, String)>,
    /// The DaemonSets that are applications, and that stop with their node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped_daemons: Vec<String>,
    /// What the run does about load balancers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<String>,
    /// What could not be checked this time, unlike the standing limits in `not_checked`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
    /// The pods whose eviction admission control has refused in a dry run.
    #[serde(default, rename = "deferred", skip_serializing_if = "Vec::is_empty")]
    pub objections: Vec<(PodKey, EvictionAnswer)>,
    #[serde(default, skip_serializing_if = "PodFindings::is_empty")]
    pub pods: PodFindings,
    /// Whether the workloads without a spare pod may be scaled up, by the UID of their pods' owner.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub scaling: BTreeMap<Text, Scaling>,
    /// Names the workloads whose downtime or block `--surge` would avoid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub surge_would_help: Option<String>,
    /// The roles of the applications, which the console does not watch.
    #[serde(default, skip_serializing_if = "Importance::is_empty")]
    pub importance: Importance,
}

impl CheckReport {
    fn facts(&self) -> Vec<Fact> {
        let mut facts = labeled_list(FactTone::Attention, "pinned", self.stopped_daemons.clone());
        facts.extend(labeled_list(FactTone::Plain, "traffic", self.traffic.clone()));
        for rows in self.owners.chunk_by(|first, second| first.0 == second.0) {
            facts.extend(labeled_list(
                FactTone::Plain,
                &rows[0].0,
                rows.iter().map(|(_, text)| text.clone()),
            ));
        }
        facts.extend(labeled_list(FactTone::Dim, "note", self.gaps.clone()));
        facts
    }
}

/// The preflight of the request in the open confirmation dialog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preflight {
    pub request: Request,
    /// The latest result; `None` until the first one arrives.
    pub result: Option<PreflightResult>,
    /// When the latest result arrived; `None` while a preflight is in progress.
    pub finished: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<CheckReport>,
}

impl Preflight {
    fn is_blocked(&self) -> bool {
        matches!(self.result, Some(PreflightResult::Blocked(_)))
    }

    /// Returns what still applies to `request`. What was read about the pods and their workloads does not
    /// depend on the options.
    fn carry_over_to(self, request: &Request) -> Option<Self> {
        if self.request == *request {
            return Some(self);
        }
        let CheckReport { scaling, pods, importance, .. } = self.report?;
        let report = Some(CheckReport { pods, scaling, importance, ..CheckReport::default() });
        let applies = self.request.nodes == request.nodes;
        applies.then_some(Self { request: self.request, result: None, finished: None, report })
    }

    fn lifetime(&self) -> Duration {
        if self.is_blocked() { REFRESH_WHILE_BLOCKED } else { REFRESH }
    }
}

/// Returns whether the dialog must not offer to start its run.
pub fn blocks(model: &Model, confirm: &ConfirmDialog) -> bool {
    of(model, confirm).is_some_and(Preflight::is_blocked)
}

/// Returns the preflight of the dialog's current request.
pub(super) fn of<'m>(model: &'m Model, confirm: &ConfirmDialog) -> Option<&'m Preflight> {
    model.preflight.as_ref().filter(|preflight| preflight.request == confirm.request)
}

/// Returns whether the dialog starts a new run other than a remedy, which has its own diagnosis.
fn applies(confirm: &ConfirmDialog) -> bool {
    confirm.earlier.is_none() && confirm.request.resolve.is_none() && confirm.request.kind.rules().needs_api
}

/// Starts a preflight if the open dialog has no recent one, and discards the result once the dialog is
/// closed.
pub fn refresh(model: &mut Model) -> Option<Effect> {
    let open = model.dialogs.iter().rev().find_map(|dialog| match dialog {
        Dialog::Confirm(confirm) if applies(confirm) => Some(&confirm.request),
        _ => None,
    });
    let previous = model.preflight.take();
    let request = open?.clone();
    let previous = previous.and_then(|preflight| preflight.carry_over_to(&request));
    if previous.as_ref().is_some_and(|preflight| preflight.request != request) {
        let report = previous.and_then(|preflight| preflight.report);
        model.preflight = Some(Preflight { request: request.clone(), result: None, report, finished: None });
        return Some(Effect::Prepare(Box::new(request)));
    }

    if previous.as_ref().is_some_and(|preflight| {
        preflight.finished.is_none_or(|at| model.now.since(at) < preflight.lifetime())
    }) {
        model.preflight = previous;
        return None;
    }

    let (result, report) = previous.map(|it| (it.result, it.report)).unwrap_or_default();
    model.preflight = Some(Preflight { request: request.clone(), result, report, finished: None });
    Some(Effect::Prepare(Box::new(request)))
}

/// Stores `result` unless the dialog has changed since the preflight started.
pub fn record(model: &mut Model, request: &Request, result: PreflightResult) {
    if let Some(preflight) = model.preflight.as_mut().filter(|preflight| preflight.request == *request) {
        preflight.result = Some(result);
        preflight.finished = Some(model.now);
    }
}

/// Like [`record`], for the report that precedes each result.
pub fn record_report(model: &mut Model, request: &Request, report: CheckReport) {
    let Some(preflight) = model.preflight.as_mut().filter(|preflight| preflight.request == *request) else {
        return;
    };
    let known = preflight.report.take();
    let has_new_scaling = known.as_ref().is_none_or(|known| known.scaling != report.scaling);
    let is_first = known.is_none();
    let known = known.unwrap_or_default();
    let has_new_findings = known.pods != report.pods
        || known.importance != report.importance
        || known.objections != report.objections;
    let helps = report.surge_would_help.is_some();
    preflight.report = Some(report);

    let is_open = |dialog: &Dialog| matches!(dialog, Dialog::Confirm(confirm) if confirm.request == *request);
    let Some(index) = model.dialogs.iter().rposition(is_open) else { return };
    let Dialog::Confirm(shown) = &model.dialogs[index] else { return };
    let mut updated = ConfirmDialog::clone(shown);
    if has_new_findings || (request.drain.surge && has_new_scaling) {
        updated = forecast_again(model, shown, is_first).unwrap_or(updated);
    }
    for choice in updated.choices.iter_mut().filter(|choice| choice.toggle == Toggle::Surge) {
        choice.helps |= helps;
    }
    model.dialogs[index] = Dialog::Confirm(Box::new(updated));
}

/// Rebuilds a dialog that opened before it knew which replacements can start, or which workloads may be scaled up.
fn forecast_again(model: &Model, shown: &ConfirmDialog, is_first: bool) -> Option<ConfirmDialog> {
    let request = super::submit::rebuild_request(model, shown).ok()?;
    let fresh = super::content::build(model, request).ok()?;
    let prompt = if fresh.level == shown.level { shown.prompt.clone() } else { fresh.prompt.clone() };
    // The first report settles the decisions that annotations have made, which then need no row.
    let is_untouched = is_first && shown.at.is_none();
    let fresh = if is_untouched { fresh } else { fresh.in_place_of(shown) };
    Some(ConfirmDialog { prompt, targets: shown.targets.clone(), ..fresh })
}

/// Adds the preflight result to the facts of a dialog. A favorable drain forecast is shown only after the
/// preflight has passed.
///
/// `suspected` is a failure that the watches already show; it is shown until the result arrives.
pub fn annotate(model: &Model, confirm: &ConfirmDialog, suspected: Option<String>, facts: &mut Vec<Fact>) {
    if !applies(confirm) {
        return;
    }

    match super::reboot::Answers::new(model, confirm) {
        Some(answers) => answers.annotate(suspected, facts),
        None => add_result(model, confirm, suspected, facts),
    }
    let report = of(model, confirm).and_then(|preflight| preflight.report.as_ref());
    facts.extend(report.into_iter().flat_map(CheckReport::facts));

    // The option's own row is enough while Space is for the decisions.
    let has_decisions = confirm.choices.iter().any(super::Choice::is_decision);
    if let Some(names) = report.and_then(|report| report.surge_would_help.as_ref()).filter(|_| !has_decisions)
    {
        let key = if confirm.option_to_toggle() == Some(Toggle::Surge) { "Space" } else { "--surge" };
        let position = facts.iter().position(|fact| fact.label == IMPACT).unwrap_or(facts.len());
        // The hint takes one line. The lines of the obstacles have the long names.
        let workloads = if width(names) <= MAX_HINTED_WIDTH { names } else { "what cannot be spared" };
        facts.insert(position, Fact::plain(HINT, format!("{key} starts a successor first for {workloads}")));
    }
}

/// Returns the rows that the preflight contributes to the verdict. Until it has passed, they cast doubt on the forecast.
fn headlines(
    result: Option<&PreflightResult>,
    suspected: Option<String>,
    confirm: &ConfirmDialog,
) -> Vec<Headline> {
    let failed = |reason: &str| Headline::doubt(Weight::Stop, format!("Preflight failed: {reason}"));
    match result {
        Some(PreflightResult::Passed { warnings, block, .. }) => {
            let is_shown = confirm.headlines.iter().any(|row| row.weight == Weight::Stop);
            let block =
                block.iter().filter(|_| !is_shown).map(|block| Headline::doubt(Weight::Caution, block));
            block.chain(warnings.iter().map(Headline::warning)).collect()
        }
        Some(PreflightResult::Refused(failure) | PreflightResult::Blocked(failure)) => {
            vec![failed(&failure.message)]
        }
        Some(PreflightResult::WillNotReturn { verdict, faults, warnings, .. }) => {
            let mut rows = vec![failed(verdict)];
            rows.extend(faults.iter().map(|fault| Headline::doubt(Weight::Stop, fault)));
            rows.extend(warnings.iter().map(Headline::warning));
            rows
        }
        Some(PreflightResult::Unknown(failure)) => {
            vec![Headline::doubt(Weight::Caution, format!("Preflight result unknown: {}", failure.to_line()))]
        }
        None if let Some(reason) = suspected => vec![failed(&reason)],
        None if confirm.request.kind.rules().confirms_each_step
            || confirm.headlines.iter().any(Headline::is_promise) =>
        {
            vec![Headline::doubt(Weight::Pending, "Running preflight checks")]
        }
        None => Vec::new(),
    }
}

pub(super) fn tone_of(weight: Weight) -> FactTone {
    match weight {
        Weight::Good | Weight::Pending => FactTone::Plain,
        Weight::Caution => FactTone::Attention,
        Weight::Stop => FactTone::Bad,
    }
}

fn add_result(model: &Model, confirm: &ConfirmDialog, suspected: Option<String>, facts: &mut Vec<Fact>) {
    let result = of(model, confirm).and_then(|preflight| preflight.result.as_ref());
    let rows =
        Headline::rank(headlines(result, suspected, confirm).into_iter().chain(confirm.headlines.clone()));

    let mut top: Vec<Fact> =
        rows.into_iter().map(|row| Fact::with_tone(tone_of(row.weight), VERDICT, row.text)).collect();
    match result {
        Some(PreflightResult::Passed { checks, hosts, .. }) => {
            let passed = format!("{} passed", pluralize(*checks, "check"));
            facts.extend((*checks > 0).then(|| Fact::with_tone(FactTone::Good, "preflight", passed)));
            facts.extend(hosts.facts());
        }
        Some(PreflightResult::WillNotReturn { hosts, .. }) => facts.extend(hosts.facts()),
        Some(PreflightResult::Refused(failure) | PreflightResult::Blocked(failure)) => {
            top.extend(failure.hint.iter().map(|hint| Fact::with_tone(FactTone::Attention, HINT, hint)));
        }
        Some(PreflightResult::Unknown(_)) | None => {}
    }
    facts.splice(0..0, top);
}
