//! Finds the safeguards that were configured for no known context, and would silently not apply.
//!
//! A context is known if it is in the kubeconfig or matches `other_contexts`. Anything else is taken for a mistake in the
//! name of the context in use.

use super::probe::matches_context;
use super::{ClusterConfig, Config};
use crate::domain::text::{matches_glob, sanitize};
use crate::domain::typo::{closest_matches, is_equivalent};
use crate::domain::{Failure, FailureKind};

impl ClusterConfig {
    /// Names each safeguard that the table configures.
    fn safeguards(&self) -> Vec<String> {
        let around = &self.around;
        let command_checks = self.command.values().flat_map(|command| [&command.before, &command.check]);
        let mut checks = command_checks.chain([&self.replace.check, &self.migration.check]);
        let settings = [
            ("maintenance window", !self.window.is_empty()),
            ("hook before", !around.before.is_empty()),
            ("hook after", !around.after.is_empty()),
            ("hook before_node", !around.before_node.is_empty()),
            ("hook after_node", !around.after_node.is_empty()),
            ("blocking alerts", !self.monitoring.0.block_on.is_empty()),
            ("maximum backup age", self.etcd.backup.max_age.is_some()),
            ("check command", checks.any(|argv| !argv.is_empty())),
        ];
        let mut names: Vec<String> =
            settings.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name.to_owned()).collect();
        names.extend(self.health_check.iter().map(|one| format!("health check {}", one.check.name)));
        names.extend(self.probe.iter().map(|one| format!("probe {}", one.spec.name)));
        names.extend(self.component.iter().map(|one| format!("component {}", one.spec.name)));
        names
    }
}

/// The context in use, and the others that a configuration may refer to.
struct Contexts<'a> {
    current: &'a str,
    in_kubeconfig: &'a [String],
    /// The globs of `other_contexts`.
    elsewhere: &'a [String],
}

impl Contexts<'_> {
    /// Returns whether `name`, a context or a glob, is declared as meaning another cluster.
    fn is_elsewhere(&self, name: &str) -> bool {
        let (name, globs) = (name.to_lowercase(), self.elsewhere.iter().map(|glob| glob.to_lowercase()));
        let is_declared = { globs }.any(|glob| matches_glob(&glob, &name) || matches_glob(&name, &glob));
        is_declared && !is_equivalent(&name, self.current)
    }

    /// Returns whether `glob` selects any known context.
    fn is_matched(&self, glob: &str) -> bool {
        let globs = [glob.to_owned()];
        let mut names = self.in_kubeconfig.iter().map(String::as_str).chain([self.current]);
        names.any(|name| matches_context(&globs, name)) || self.is_elsewhere(glob)
    }

    /// Returns whether `name`, a context or a glob, looks like an attempt to write the current context.
    fn resembles_current(&self, name: &str) -> bool {
        let letters =
            |text: &str| text.to_lowercase().replace(|ch: char| !ch.is_alphanumeric() && ch != '*', "");
        let (own, other) = (letters(self.current), letters(name));
        let digits = |text: &str| text.replace(|ch: char| !ch.is_ascii_digit(), "");
        // prod-1 and prod-2 are different clusters, however similar their names are.
        let is_typo = digits(&own) == digits(&other) && !closest_matches(name, [self.current]).is_empty();
        is_typo || matches_glob(&other, &own)
    }

    fn failure(&self, message: String, correction: &str) -> Failure {
        Failure::new(FailureKind::Denied, sanitize(&message)).with_hint(format!(
            "{correction} if it is meant for {}; if it is for a cluster that your kubeconfig lacks, add that context to \
             other_contexts at the top of the configuration",
            self.current
        ))
    }
}

impl Config {
    /// Returns the glob in `read_only` that applies to `context`. One that seems to misspell it applies too.
    pub fn read_only_glob(&self, context: &str, in_kubeconfig: &[String]) -> Option<&str> {
        let contexts = Contexts { current: context, in_kubeconfig, elsewhere: &self.other_contexts };
        let applies = |glob: &&String| {
            matches_context(std::slice::from_ref(*glob), context)
                || !contexts.is_matched(glob) && contexts.resembles_current(glob)
        };
        self.read_only.globs().iter().find(applies).map(String::as_str)
    }

    /// Returns a failure for each safeguard that applies neither to `context` nor to another known one.
    pub fn unapplied_safeguards(&self, context: &str, in_kubeconfig: &[String]) -> Vec<Failure> {
        let contexts = Contexts { current: context, in_kubeconfig, elsewhere: &self.other_contexts };
        let mut failures = self.unapplied_tables(&contexts);
        failures.extend(self.unapplied_entries(&contexts));
        for glob in self.read_only.globs().iter().filter(|glob| !contexts.is_matched(glob)) {
            failures
                .push(contexts.failure(format!("{glob:?} in read_only matches no context"), "correct it"));
        }
        // The sample protects `*prod*`, which many kubeconfigs lack, so only an evident mistake counts.
        let is_protected = !self.protected.is_empty() && matches_context(&self.protected, context);
        let is_mistake = |glob: &&String| !contexts.is_matched(glob) && contexts.resembles_current(glob);
        if let Some(glob) = self.protected.iter().find(is_mistake).filter(|_| !is_protected) {
            failures
                .push(contexts.failure(format!("{glob:?} in protected matches no context"), "correct it"));
        }
        failures
    }

    fn unapplied_tables(&self, contexts: &Contexts<'_>) -> Vec<Failure> {
        let current = contexts.current;
        let mut failures = Vec::new();
        for name in self.unused_tables(contexts.in_kubeconfig) {
            if name == current || contexts.is_elsewhere(name) {
                continue;
            }
            let mut dropped = self.cluster[name].safeguards();
            // A context with a table of its own was named correctly once. A team's file lists other clusters beside it.
            if let Some(own) = self.cluster.get(current).filter(|_| !is_equivalent(name, current)) {
                let is_abbreviation = current.to_lowercase().contains(&name.to_lowercase());
                if !contexts.resembles_current(name) && !is_abbreviation {
                    continue;
                }
                dropped.retain(|safeguard| !own.safeguards().contains(safeguard));
            }
            if !dropped.is_empty() {
                let dropped = dropped.join(", ");
                let message = format!(
                    "[cluster.{name:?}] matches no context, so its safeguards do not apply: {dropped}"
                );
                failures.push(contexts.failure(message, "use the exact name of the context"));
            }
        }
        failures
    }

    /// Checks the `contexts` of the health checks, probes and components that could apply to the current context.
    fn unapplied_entries(&self, contexts: &Contexts<'_>) -> Vec<Failure> {
        let own = self.cluster(contexts.current);
        let is_own_table = self.cluster.contains_key(contexts.current);
        let mut failures = Vec::new();
        for (checks, probes, components, can_mean_others) in [
            (&self.health_check, &self.probe, &self.component, true),
            (&own.health_check, &own.probe, &own.component, !is_own_table),
        ] {
            let checks = checks.iter().map(|one| ("health check", &one.check.name, &one.contexts));
            let probes = probes.iter().map(|one| ("probe", &one.spec.name, &one.contexts));
            let components = components.iter().map(|one| ("component", &one.spec.name, &one.contexts));
            for (kind, name, globs) in checks.chain(probes).chain(components) {
                if matches_context(globs, contexts.current) {
                    continue;
                }
                let means_others = can_mean_others && globs.iter().any(|glob| contexts.is_matched(glob));
                let is_mistake =
                    |glob: &String| !contexts.is_matched(glob) && contexts.resembles_current(glob);
                if !means_others || globs.iter().any(is_mistake) {
                    let message =
                        format!("{kind} {name} does not apply, because of its contexts = {globs:?}");
                    failures.push(contexts.failure(message, "correct contexts"));
                }
            }
        }
        failures
    }

    /// Describes the safeguards of the `*` table that `context` lacks because it has a table of its own.
    pub fn not_inherited(&self, context: &str) -> Option<String> {
        let (own, mut lacking) =
            (self.cluster.get(context)?.safeguards(), self.cluster.get("*")?.safeguards());
        lacking.retain(|safeguard| !own.contains(safeguard));
        if lacking.is_empty() {
            return None;
        }
        let lacking = lacking.join(", ");
        Some(format!(
            "{context} has its own table, so these safeguards of [cluster.\"*\"] do not apply: {lacking}"
        ))
    }
}

#[cfg(test)]
#[path = "contexts_tests.rs"]
mod tests;
