//! Lays out the text of a plan, so that one which needs a decision fits a screen.

use crate::domain::Plan;
use crate::domain::run::summary::Topic;
use crate::output::summary::Summary;
use crate::output::text::width;

const MAX_ROWS: usize = 22;
const MAX_ROLL_ROWS: usize = 35;

/// The rows that bear on no decision, least important first. The run's own summary has them again.
const DEFERRABLE: [Topic; 7] = [
    Topic::Checks,
    Topic::Hint,
    Topic::Owners,
    Topic::Unchecked,
    Topic::Safeguards,
    Topic::Traffic,
    Topic::Time,
];

/// The sections of a plan, in their order.
pub(super) struct Page {
    pub result: Vec<String>,
    /// What was not checked, and where to find help.
    pub pointers: Vec<String>,
    pub summary: Summary,
    pub details: Vec<String>,
    pub steps: Vec<String>,
    pub next: Vec<String>,
    /// The lines of configuration that would keep answers.
    pub keeping: Vec<String>,
    /// A line that introduces the command that would start the run, and that command.
    pub closing: Vec<String>,
}

impl Page {
    /// Omits what can wait until the user has decided, as far as a screen requires it.
    pub(super) fn fit(&mut self, plan: &Plan, has_notes: bool) {
        let limit = if plan.roll.is_some() { MAX_ROLL_ROWS } else { MAX_ROWS };
        let fits = |page: &Self| page.text().lines().count() - page.closing.len() < limit;
        if !fits(self) {
            self.keeping.clear();
        }
        if self.closing.is_empty() || fits(self) {
            return;
        }

        self.next.clear();
        self.summary.extend_title(" (--verbose shows more)");
        for topic in DEFERRABLE {
            if !fits(self) {
                self.summary.defer(topic);
            }
        }

        let has_only_order = !has_notes && plan.roll.as_ref().is_some_and(|roll| roll.left_alone.is_empty());
        if has_only_order && !fits(self) {
            self.details.clear();
        }
        if !fits(self) {
            self.pointers.clear();
        }
        if !fits(self) {
            self.summary.defer(Topic::Impact);
        }
    }

    /// Returns the sections, separated by blank lines.
    pub(super) fn text(&self) -> String {
        let sections = [
            [&self.result[..], &self.pointers].concat(),
            self.summary.lines(width()),
            self.details.clone(),
            self.steps.clone(),
            [&self.next[..], &self.keeping, &self.closing].concat(),
        ];
        let sections = sections.iter().filter(|lines| !lines.is_empty()).map(|lines| lines.join("\n"));
        sections.collect::<Vec<_>>().join("\n\n")
    }
}
