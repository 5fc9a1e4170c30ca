//! The one rule for contexts: which settings apply to a context, and which safeguards it misses.
//!
//! Settings for other clusters are normal. A run is refused only if a safeguard was evidently meant for its
//! context.

mod keys;
mod windows;

pub use keys::WrittenKeys;

use super::probe::matches_context;
use super::{ClusterConfig, Config};
use crate::backend::clock::now;
use crate::backend::kube::UNNAMED_CONTEXT;
use crate::domain::base::text::{abbreviate, matches_glob, sanitize};
use crate::domain::base::typo::is_equivalent;
use crate::domain::{Failure, FailureKind};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The table for the contexts that no other table matches.
const FALLBACK: &str = "*";
const WINDOW: &str = "maintenance window";
const TYPO_HINT: &str = "correct the name; if these are two contexts, list both in other_contexts";

/// The safeguards that a configuration sets, but that a context does not get.
#[derive(Debug, Default)]
pub struct MissedSafeguards {
    /// Those that were evidently meant for the context.
    pub defects: Vec<Failure>,
    /// Those that may have been, and any other setting that it may lose by mistake.
    pub warnings: Vec<String>,
    /// Those that are set only for unknown contexts.
    pub elsewhere: Vec<String>,
}

/// A safeguard and the globs that limit it. Without globs, it applies wherever its table does.
struct Safeguard<'a> {
    name: String,
    contexts: &'a [String],
}

impl<'a> Safeguard<'a> {
    fn new(name: impl Into<String>, contexts: &'a [String]) -> Self {
        Self { name: name.into(), contexts }
    }

    fn applies_to(&self, context: &str) -> bool {
        matches_context(self.contexts, context)
    }
}

impl ClusterConfig {
    /// Lists the settings whose loss can refuse a run. Warnings cover every setting, through [`WrittenKeys`].
    fn safeguards(&self) -> Vec<Safeguard<'_>> {
        let around = &self.around;
        let has_check = self.command.values().any(|it| !it.before.is_empty() || !it.check.is_empty());
        let mut all = Vec::new();
        for (name, is_set) in [
            ("hook before", !around.before.is_empty()),
            ("hook after", !around.after.is_empty()),
            ("hook before_node", !around.before_node.is_empty()),
            ("hook after_node", !around.after_node.is_empty()),
            ("blocking alerts", !self.monitoring.0.block_on.is_empty()),
            ("maximum backup age", self.etcd.backup.max_age.is_some()),
            ("check of a roll's command", has_check),
            ("replace.check", !self.replace.check.is_empty()),
            ("move.check", !self.migration.check.is_empty()),
        ] {
            if is_set {
                all.push(Safeguard::new(name, &[]));
            }
        }

        for window in &self.window {
            all.push(Safeguard::new(WINDOW, &window.contexts));
        }
        for health in &self.health_check {
            all.push(Safeguard::new(format!("health check {}", health.check.name), &health.contexts));
        }

        for probe in &self.probe {
            all.push(Safeguard::new(format!("probe {}", probe.spec.name), &probe.contexts));
        }
        for component in &self.component {
            all.push(Safeguard::new(format!("component {}", component.spec.name), &component.contexts));
        }
        all
    }
}

fn is_glob(name: &str) -> bool {
    name.contains(['*', '?'])
}

fn glob_selects(glob: &str, context: &str) -> bool {
    matches_glob(&glob.to_lowercase(), &context.to_lowercase())
}

/// A table's plain name is compared exactly, as kubectl compares the names of contexts.
pub(super) fn table_selects(table: &str, context: &str) -> bool {
    table == context || is_glob(table) && glob_selects(table, context)
}

/// How narrowly a name or a glob selects a context. A greater value is narrower.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Specificity {
    is_exact: bool,
    literals: usize,
    single_wildcards: usize,
}

impl Specificity {
    fn of(name: &str, context: &str) -> Self {
        Self {
            is_exact: name == context,
            literals: name.replace(['*', '?'], "").len(),
            single_wildcards: name.matches('?').count(),
        }
    }
}

/// Returns whether `glob` selects whole words of `context`, as `prod-eu` does in `gke_shop_zone_prod-eu`.
fn selects_a_part(glob: &str, context: &str) -> bool {
    let mut starts = vec![0];
    let mut ends = vec![context.len()];
    for (index, separator) in context.match_indices(|ch: char| !ch.is_alphanumeric()) {
        starts.push(index + separator.len());
        ends.push(index);
    }

    starts
        .iter()
        .any(|&start| ends.iter().any(|&end| start < end && glob_selects(glob, &context[start..end])))
}

fn without_user(name: &str) -> &str {
    name.split_once('@').map_or(name, |(_, rest)| rest)
}

/// Returns whether one letter was added, dropped or transposed. Digits do not count, because they number
/// clusters.
fn differ_by_one_letter(a: &str, b: &str) -> bool {
    let a: Vec<char> = a.to_lowercase().chars().collect();
    let b: Vec<char> = b.to_lowercase().chars().collect();
    let (short, long) = if a.len() <= b.len() { (a, b) } else { (b, a) };
    let common = short.iter().zip(&long).take_while(|(a, b)| a == b).count();
    match (&short[common..], &long[common..]) {
        (rest, [added, others @ ..]) if rest == others => !added.is_ascii_digit(),
        ([a, b, rest @ ..], [c, d, others @ ..]) => {
            (a, b, rest) == (d, c, others) && !a.is_ascii_digit() && !b.is_ascii_digit()
        }
        _ => false,
    }
}

/// What a name or a glob means if it does not select the current context.
#[derive(PartialEq)]
enum Meaning {
    OtherCluster,
    Typo,
    Unknown,
}

/// The context in use, and the others that are known to exist.
struct Contexts<'a> {
    current: &'a str,
    in_kubeconfig: &'a [String],
    /// The globs of `other_contexts`.
    declared: &'a [String],
}

impl Contexts<'_> {
    fn meaning(&self, name: &str) -> Meaning {
        if self.in_kubeconfig.iter().any(|known| known != self.current && glob_selects(name, known)) {
            return Meaning::OtherCluster;
        }

        let bare = without_user(name);
        let current = without_user(self.current);
        let is_declared =
            self.declared.iter().any(|glob| glob_selects(glob, name) || glob_selects(name, glob));
        if bare != FALLBACK && glob_selects(bare, current) {
            // A team's list has prod-eu, which one member's kubeconfig calls admin@prod-eu. Only both names
            // prove two contexts.
            let are_both_declared = is_declared && self.declared.iter().any(|it| it == self.current);
            return if are_both_declared { Meaning::OtherCluster } else { Meaning::Typo };
        }

        if is_declared {
            return Meaning::OtherCluster;
        }
        if !is_glob(bare) && differ_by_one_letter(bare, current) { Meaning::Typo } else { Meaning::Unknown }
    }

    /// Returns whether `name`, which does not select the current context, may have been meant to.
    fn resembles(&self, name: &str) -> bool {
        match self.meaning(name) {
            Meaning::Typo => true,
            Meaning::Unknown if !is_glob(name) && is_equivalent(name, self.current) => true,
            // A glob that selects other contexts may be meant for this one too.
            Meaning::Unknown | Meaning::OtherCluster => {
                let is_distinct = self.in_kubeconfig.iter().any(|known| known == name)
                    || self.declared.iter().any(|declared| declared == self.current);
                !is_distinct && selects_a_part(name, self.current)
            }
        }
    }

    fn typo_failure(&self, place: &str, safeguards: &str) -> Failure {
        let message =
            format!("{place} nearly matches the context {}, which lacks: {safeguards}", self.current);
        Failure::new(FailureKind::Denied, sanitize(&message)).with_hint(TYPO_HINT)
    }
}

impl Config {
    /// Returns the names of the tables that match `context`: its own, then the globs from the most specific
    /// to `*`.
    fn matching_tables(&self, context: &str) -> Vec<&str> {
        let mut names: Vec<&str> = self.cluster.keys().map(String::as_str).collect();
        names.retain(|name| table_selects(name, context));
        names.sort_by_key(|name| Reverse(Specificity::of(name, context)));
        names
    }

    /// Returns the name of the `[cluster.X]` table that applies to `context`, or `None` if the defaults
    /// apply.
    pub fn table_name(&self, context: &str) -> Option<&str> {
        self.matching_tables(context).first().copied()
    }

    /// Returns the table for `context`, with all the windows that apply to it. Tables are not merged.
    pub fn cluster(&self, context: &str) -> ClusterConfig {
        let mut table = self.table_name(context).map(|name| self.cluster[name].clone()).unwrap_or_default();
        table.window.extend(self.window.iter().cloned());
        table.window.retain(|window| matches_context(&window.contexts, context));
        table
    }

    /// Returns the glob in `read_only` that applies to `context`. An evident typo applies too.
    ///
    /// No unrelated context can change the result. `in_kubeconfig` only shows that an entry is no typo,
    /// because it is the exact name of another cluster or user: `viewer@prod` beside `admin@prod`.
    pub fn read_only_glob(&self, context: &str, in_kubeconfig: &[String]) -> Option<&str> {
        let is_typo = |glob: &&String| {
            if in_kubeconfig.contains(glob) && !glob_selects(glob, without_user(context)) {
                return false;
            }

            // That `prod-us` is declared does not show that `prod-*` excludes `admin@prod-eu`.
            let is_declared = self.other_contexts.iter().any(|declared| glob_selects(declared, glob));
            let declared = if is_declared { self.other_contexts.as_slice() } else { &[] };
            Contexts { current: context, in_kubeconfig: &[], declared }.meaning(glob) == Meaning::Typo
        };

        let globs = self.read_only.globs();
        let matching = globs.iter().find(|glob| glob_selects(glob, context));
        matching.or_else(|| globs.iter().find(is_typo)).map(String::as_str)
    }

    /// Finds the safeguards that `context` does not get, except those of other known contexts.
    pub fn missed_safeguards(&self, context: &str, in_kubeconfig: &[String]) -> MissedSafeguards {
        let top_level = ClusterConfig {
            window: self.window.clone(),
            health_check: self.health_check.clone(),
            probe: self.probe.clone(),
            component: self.component.clone(),
            ..ClusterConfig::default()
        };

        let applied = self.table_name(context);
        let mut candidates = top_level.safeguards();
        candidates.extend(applied.into_iter().flat_map(|name| self.cluster[name].safeguards()));

        let mut review = Review {
            contexts: Contexts { current: context, in_kubeconfig, declared: &self.other_contexts },
            in_force: candidates
                .iter()
                .filter(|it| it.applies_to(context))
                .map(|it| it.name.clone())
                .collect(),
            unknown: BTreeMap::new(),
            unmatched: BTreeSet::new(),
            missed: MissedSafeguards::default(),
        };

        for safeguard in &candidates {
            review.check_entry(safeguard);
        }

        for (name, table) in &self.cluster {
            let lost = self.written.lost(name, applied, context);
            match applied {
                Some(applied) if applied == name => review.check_own_table(name, table),
                Some(applied) if table_selects(name, context) => {
                    review.check_hidden_table(name, table, applied, &lost);
                }
                _ => review.check_other_table(name, table, &lost),
            }
        }

        review.check_read_only(self);
        review.check_protected(&self.protected);
        review.missed.warnings.extend(self.widening_windows(context, now()));
        review.finish()
    }
}

/// Sorts the safeguards that are not in force by the reason.
struct Review<'a> {
    contexts: Contexts<'a>,
    in_force: BTreeSet<String>,
    /// For each safeguard, the unknown contexts that have it.
    unknown: BTreeMap<String, BTreeSet<String>>,
    /// The names and globs with settings that the context does not get.
    unmatched: BTreeSet<String>,
    missed: MissedSafeguards,
}

impl Review<'_> {
    /// Names the safeguards that the context lacks, and would get from `table`.
    fn lacking(&self, table: &ClusterConfig) -> Vec<String> {
        let applicable = table.safeguards().into_iter().filter(|it| it.applies_to(self.contexts.current));
        let names: BTreeSet<String> = applicable.map(|it| it.name).collect();
        names.difference(&self.in_force).cloned().collect()
    }

    /// Reviews a name that does not select the context, which therefore lacks `settings`. Only the
    /// `safeguards` among them, for which it has no substitute, can refuse a run.
    fn check_name(&mut self, name: &str, place: &str, safeguards: &[String], settings: &str) {
        self.unmatched.insert(name.to_owned());
        let meaning = self.contexts.meaning(name);
        if meaning == Meaning::Typo && !safeguards.is_empty() {
            self.missed.defects.push(self.contexts.typo_failure(place, &safeguards.join(", ")));
        } else if self.contexts.resembles(name) {
            self.missed.warnings.push(self.contexts.typo_failure(place, settings).to_line());
        }

        if meaning == Meaning::Unknown {
            for safeguard in safeguards {
                self.unknown.entry(safeguard.clone()).or_default().insert(name.to_owned());
            }
        }
    }

    fn check_entry(&mut self, safeguard: &Safeguard<'_>) {
        if safeguard.applies_to(self.contexts.current) {
            return;
        }

        let name = &safeguard.name;
        let lacking = if self.in_force.contains(name) { Vec::new() } else { vec![name.clone()] };
        for glob in safeguard.contexts {
            self.check_name(glob, &format!("{glob:?} in contexts"), &lacking, name);
        }
    }

    fn check_own_table(&mut self, name: &str, table: &ClusterConfig) {
        if is_glob(name) {
            return;
        }
        for safeguard in table.safeguards().iter().filter(|it| !it.applies_to(name)) {
            let text = format!(
                "the {} in [cluster.{name:?}] never applies, because of its contexts",
                safeguard.name
            );
            self.missed.warnings.push(sanitize(&text));
        }
    }

    fn check_hidden_table(&mut self, name: &str, table: &ClusterConfig, applied: &str, lost: &[String]) {
        let describe = |noun: &str, items: &[String]| {
            sanitize(&format!(
                "[cluster.{applied:?}] hides these {noun} of [cluster.{name:?}]: {}",
                items.join(", ")
            ))
        };
        let advice = "repeat them there, or move windows and health checks to the top level";
        if !lost.is_empty() {
            self.missed.warnings.push(format!("{}; {advice}", describe("settings", lost)));
        }

        let lacking = self.lacking(table);
        // Released configurations may rely on hiding the fallback.
        if name != FALLBACK && !lacking.is_empty() {
            self.missed
                .defects
                .push(Failure::new(FailureKind::Denied, describe("safeguards", &lacking)).with_hint(advice));
        }
    }

    fn check_other_table(&mut self, name: &str, table: &ClusterConfig, lost: &[String]) {
        let lacking = self.lacking(table);
        if !lost.is_empty() || !lacking.is_empty() {
            self.check_name(name, &format!("[cluster.{name:?}]"), &lacking, &lost.join(", "));
        }
    }

    fn check_read_only(&mut self, config: &Config) {
        let current = self.contexts.current;
        match config.read_only_glob(current, self.contexts.in_kubeconfig) {
            Some(glob) if glob_selects(glob, current) => {}
            Some(glob) => self.missed.warnings.push(sanitize(&format!(
                "{current} is read-only, because {glob:?} in read_only nearly matches it; {TYPO_HINT}"
            ))),
            None => {
                for glob in config.read_only.globs() {
                    self.check_name(glob, &format!("{glob:?}"), &["read_only".to_owned()], "read_only");
                }
            }
        }
    }

    /// Checks `protected` for typos. Other entries are not reported, because it exists to omit some contexts.
    fn check_protected(&mut self, globs: &[String]) {
        if globs.iter().any(|glob| glob_selects(glob, self.contexts.current)) {
            return;
        }

        let failure = |glob: &String| self.contexts.typo_failure(&format!("{glob:?}"), "protected");
        if let Some(glob) = globs.iter().find(|glob| self.contexts.meaning(glob) == Meaning::Typo) {
            self.missed.defects.push(failure(glob));
        } else if let Some(glob) = globs.iter().find(|glob| self.contexts.resembles(glob)) {
            self.missed.warnings.push(failure(glob).to_line());
        }
    }

    fn finish(mut self) -> MissedSafeguards {
        if self.contexts.current == UNNAMED_CONTEXT && !self.unmatched.is_empty() {
            self.missed.warnings.push(sanitize(&format!(
                "the settings for {} do not apply, because this cluster has no name; set the chart's clusterName",
                abbreviate(&self.unmatched, 3)
            )));
        }

        for (safeguard, names) in self.unknown {
            let names = abbreviate(names, 3);
            self.missed.elsewhere.push(sanitize(&format!("{safeguard} ({names})")));
        }
        self.missed
    }
}

#[cfg(test)]
mod tests;
