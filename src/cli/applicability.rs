//! Declares which flags each kind of run takes, and what happens to the others.
//!
//! `KIND`, `run KIND`, `plan KIND`, `rehearse KIND` and `runner KIND` parse the flags of all kinds, and are
//! then checked against this declaration. A flag that does not apply is refused, unless it is known to be
//! harmless.

use super::flag_groups::{EVICTION, Group, LOAD_BALANCERS, PATCH};
use super::{Action, DryRun};
use crate::commands;
use crate::domain::{Kind, Remedy, RollAction};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, ValueEnum};

/// The flags of the form, such as `plan`, and not of the kind.
const COMMON: Group = &["yes", "dry-run", "strict", "output", "scenario", "times", "help"];

/// Two flags for the number of nodes to work on at once. A kind that takes one also accepts the other's name
/// for it.
pub(super) const SYNONYMS: [&str; 2] = ["parallel", "max-unavailable"];

const DECLARATIONS: &[(Action, &[Group])] = &[
    (Action::Run(Kind::Cordon), commands::cordon::FLAGS),
    (Action::Run(Kind::Uncordon), commands::uncordon::FLAGS),
    (Action::Run(Kind::Drain), commands::drain::FLAGS),
    (Action::Run(Kind::Reboot), commands::reboot::FLAGS),
    (Action::Run(Kind::Roll), commands::roll::FLAGS),
    (Action::Upgrade, commands::upgrade::FLAGS),
    (Action::Run(Kind::Resolve), commands::resolve::FLAGS),
    (Action::Run(Kind::PowerCycle), commands::power_cycle::FLAGS),
    (Action::Run(Kind::PowerOff), commands::power_off::FLAGS),
    (Action::Run(Kind::Replace), commands::replace::FLAGS),
    (Action::Run(Kind::Defrag), commands::defrag::FLAGS),
    (Action::Run(Kind::Move), commands::r#move::FLAGS),
    (Action::Restore, commands::plan::restore::FLAGS),
];

/// The flags without which a run does no more than with them. They only permit or add something.
const HARMLESS: Group = &[
    "accept",
    "adopt-lock",
    "chunk-size",
    "delete-emptydir-data",
    "despite-quorum",
    "disable-eviction",
    "force",
    "from",
    "keep-going",
    "keep-old",
    "no-canary",
    "patch-command",
    "patch-timeout",
    "reason",
    "skip-wait-for-delete-timeout",
    "unlocked",
];

/// The flags that limit how pods are stopped, which is moot for a run that stops none.
const POD_LIMITS: Group = &["grace-period", "ignore-daemonsets", "pod-selector", "timeout"];

impl Action {
    /// Returns whether this kind of run takes the flag with the long name `flag`.
    pub fn takes(self, flag: &str) -> bool {
        let declared =
            DECLARATIONS.iter().filter(|(action, _)| *action == self).flat_map(|(_, groups)| *groups);
        declared.chain([&COMMON]).any(|group| group.contains(&flag))
    }

    /// Returns whether this kind of run takes `flag` under that name or its synonym.
    pub(super) fn accepts(self, flag: &str) -> bool {
        self.takes(flag) || SYNONYMS.contains(&flag) && SYNONYMS.iter().any(|name| self.takes(name))
    }

    /// Returns the name of the action on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Returns whether `flag` belongs to a kind that has a command of its own, such as `drain`.
pub(super) fn belongs_to_a_command(flag: &str) -> bool {
    let commands = DECLARATIONS.iter().filter(|(action, _)| *action != Action::Restore);
    commands.flat_map(|(_, groups)| *groups).any(|group| group.contains(&flag))
}

/// Returns a function that hides a flag from the help of `action` if it does not take it.
pub(super) fn hide_others(action: Action) -> impl Fn(Arg) -> Arg {
    move |arg| match arg.get_long() {
        Some(flag) if !action.takes(flag) => arg.hide(true),
        _ => arg,
    }
}

/// A flag that was given, but has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnusedFlag {
    /// The long name, without dashes.
    pub flag: String,
    /// Why it has no effect, phrased to follow the flag.
    reason: String,
    is_harmless: bool,
}

impl UnusedFlag {
    /// Returns the line that tells the user about it.
    pub fn warning(&self) -> String {
        format!("warning: ignoring --{}, which {}", self.flag, self.reason)
    }
}

/// The command line of one run.
pub(super) struct RunLine<'a> {
    pub(super) action: Action,
    command: &'a Command,
    matches: &'a ArgMatches,
    is_in_job: bool,
}

impl<'a> RunLine<'a> {
    /// Returns the run that `matches` describe, or `None` for another command.
    pub(super) fn find(root: &'a Command, matches: &'a ArgMatches) -> Option<Self> {
        let (name, matches) = matches.subcommand()?;
        let command = root.find_subcommand(name)?;
        if name == "runner" {
            return Self::find(command, matches).map(|line| Self { is_in_job: true, ..line });
        }
        let kind = matches.try_get_one::<Action>("kind").ok().flatten().copied();
        let action = kind.or_else(|| Action::from_str(name, false).ok())?;
        Some(Self { action, command, matches, is_in_job: false })
    }

    /// Returns the harmless flags that have no effect, or the message for the first one that would limit the
    /// run.
    pub(super) fn check(&self) -> Result<Vec<UnusedFlag>, String> {
        let own = self.command.get_arguments().filter(|arg| !arg.is_global_set());
        let given = own.filter(|arg| self.is_given(arg.get_id().as_str())).filter_map(Arg::get_long);
        let unused: Vec<UnusedFlag> = given.filter_map(|flag| self.find_unused(flag)).collect();
        match unused.iter().find(|unused| !unused.is_harmless) {
            Some(UnusedFlag { flag, reason, .. }) => Err(format!("--{flag} {reason}")),
            None => Ok(unused),
        }
    }

    fn find_unused(&self, flag: &str) -> Option<UnusedFlag> {
        let unused =
            |reason: String, is_harmless| Some(UnusedFlag { flag: flag.to_owned(), reason, is_harmless });
        if let Some(reason) = self.redundancy(flag) {
            return unused(reason.to_owned(), true);
        }
        if self.action.takes(flag) {
            return unused(self.contradiction(flag)?.to_owned(), self.is_harmless(flag));
        }

        // That depends on the cluster, so the guard decides: its only node can be rolled without a drain.
        if flag == "no-drain" && self.action.is_roll() {
            return None;
        }

        // A synonym keeps its name only if both were given.
        if self.action.accepts(flag) {
            return unused(
                format!("is given twice, as --{}", SYNONYMS.join(" and --")),
                self.is_harmless(flag),
            );
        }

        let takers = DECLARATIONS.iter().filter(|(action, _)| action.accepts(flag));
        let mut takers: Vec<String> = takers.map(|(action, _)| action.name()).collect();
        let last = takers.pop().unwrap_or_default();
        let takers = if takers.is_empty() { last } else { format!("{} and {last}", takers.join(", ")) };
        unused(format!("is only valid for {takers}, not {}", self.action.name()), self.is_harmless(flag))
    }

    /// Returns why the run does the same with and without `flag`.
    fn redundancy(&self, flag: &str) -> Option<&'static str> {
        let reboots =
            self.action == Action::Run(Kind::Reboot) || self.action.is_roll() && !self.only_drains();
        let skips_drain = self.action.takes("no-drain") && self.is_given("no_drain");
        let is_json = self.value("output") == Some(super::Output::Json);
        Some(match flag {
            "chunk-size" => "cannot change the page size of 500",
            LOAD_BALANCERS if reboots => "is the default for a node that the run returns to service",
            "canary-pause" if self.action.is_roll() && self.is_given("no_canary") => "--no-canary overrides",
            "output" if self.is_in_job && !is_json => "cannot change the JSON output of a Job",
            "adopt-lock" | "detach" | "cronjob" | "detach-timeout" if self.is_in_job => {
                "has no effect in a Job"
            }
            // A reboot erases the volumes in memory.
            "delete-emptydir-data" => return None,
            _ if skips_drain && (EVICTION.contains(&flag) || flag == "disable-eviction") => {
                "has no effect with --no-drain"
            }
            _ => return None,
        })
    }

    /// Returns why another flag keeps `flag` from applying, although the kind takes it.
    fn contradiction(&self, flag: &str) -> Option<&'static str> {
        let roll_action: Option<RollAction> = self.value("action");
        let is_plain_roll = self.action == Action::Run(Kind::Roll);
        let is_real_run = self.value("dry_run") == Some(DryRun::None) && self.command.get_name() != "plan";
        if flag == "strict" && is_real_run {
            return Some("is only valid with --dry-run");
        }
        if flag == "if-needed" && self.only_drains() {
            return Some("is only valid for a roll that reboots");
        }

        if PATCH.contains(&flag) && is_plain_roll && roll_action != Some(RollAction::Reboot) {
            return Some("is only valid with --action reboot");
        }
        if PATCH.contains(&flag) && self.action == Action::Upgrade && !self.is_given("reboot") {
            return Some("is only valid for an upgrade with --reboot");
        }

        let applies = self.value("remedy") == Some(Remedy::DisableEviction)
            || matches!(flag, "force" | "delete-emptydir-data" | "grace-period");
        if EVICTION.contains(&flag) && self.action == Action::Run(Kind::Resolve) && !applies {
            return Some("is only valid with --remedy disable-eviction");
        }
        if flag == "from" && self.is_given("require_quorum_lost") {
            return Some("has no effect with --require-quorum-lost");
        }
        None
    }

    /// Returns whether a run that ignores `flag` does no more than the user requested.
    fn is_harmless(&self, flag: &str) -> bool {
        let stops_no_pods = matches!(self.action, Action::Run(kind) if kind.rules().only_schedulability);
        match flag {
            _ if stops_no_pods && POD_LIMITS.contains(&flag) => true,
            "ignore-daemonsets" => self.value("ignore_daemonsets") == Some(true),
            "parallel" => self.value("parallel") == Some(1_i64),
            "action" => {
                let reboots = self.action == Action::Run(Kind::Reboot) || self.action == Action::Upgrade;
                reboots && self.value("action") == Some(RollAction::Reboot)
            }
            _ => HARMLESS.contains(&flag),
        }
    }

    fn only_drains(&self) -> bool {
        self.action == Action::Run(Kind::Roll) && self.value("action") == Some(RollAction::DrainOnly)
    }

    fn is_given(&self, id: &str) -> bool {
        self.matches.try_contains_id(id).unwrap_or(false)
            && self.matches.value_source(id) == Some(ValueSource::CommandLine)
    }

    fn value<T: Clone + Send + Sync + 'static>(&self, id: &str) -> Option<T> {
        self.matches.try_get_one::<T>(id).ok().flatten().cloned()
    }
}
