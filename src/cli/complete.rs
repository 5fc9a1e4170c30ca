//! Dynamic shell completion for contexts, nodes, PDBs, runs and scenarios.
//!
//! The script from `pitstop completions SHELL` calls pitstop with `COMPLETE_VAR` set, and pitstop prints the
//! candidates and exits. A slow cluster yields no candidates rather than blocking the shell.

use super::Cli;
use crate::backend::kube::kubeconfig_names;
use crate::backend::{Cluster, KubeOptions};
use crate::domain::{Failure, FailureKind, Remedy};
use crate::engine::journal;
use crate::sim::scenario::BUILT_IN;
use clap::ValueEnum;
use clap_complete::engine::{
    ArgValueCandidates, ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter,
};
use clap_complete::env::{Bash, Elvish, EnvCompleter, Fish, Powershell, Shells, Zsh};
use clap_complete::{CompleteEnv, engine};
use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

/// The environment variable that names the shell requesting completions.
const COMPLETE_VAR: &str = "PITSTOP_COMPLETE";
/// How long to wait for the API server.
const API_TIMEOUT: Duration = Duration::from_secs(3);
const SHELLS: Shells = Shells(&[&Bash, &Elvish, &Fish, &Powershell, &Zsh, &Kubectl]);

/// Help text that lists where to install each script.
/// A shell to generate completions for
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// Bash
    Bash,
    /// Elvish
    Elvish,
    /// Fish
    Fish,
    /// PowerShell
    Powershell,
    /// Zsh
    Zsh,
    /// The kubectl plugin, in any shell that completes kubectl
    Kubectl,
}

impl Shell {
    /// Returns the registration script, which calls pitstop for each completion.
    ///
    /// Fails if no script can be generated for this shell.
    pub fn script(self) -> Result<String, Failure> {
        let unsupported =
            || Failure::new(FailureKind::Unexpected, "completion is not supported for this shell");
        let name = self.to_possible_value().ok_or_else(unsupported)?;
        let completer = SHELLS.completer(name.get_name()).ok_or_else(unsupported)?;
        let mut script = Vec::new();
        completer
            .write_registration(COMPLETE_VAR, "pitstop", "pitstop", "pitstop", &mut script)
            .map_err(|_| unsupported())?;
        Ok(String::from_utf8_lossy(&script).trim().to_owned())
    }
}

/// Prints completions if the shell invoked pitstop for them, and returns whether it did.
///
/// Fails if the shell is unknown or the output cannot be written.
pub fn try_complete() -> Result<bool, clap::Error> {
    let cwd = std::env::current_dir().ok();
    CompleteEnv::with_factory(command_to_complete)
        .var(COMPLETE_VAR)
        .shells(SHELLS)
        .try_complete(std::env::args_os(), cwd.as_deref())
}

/// Before the first character of a word, dozens of flags would bury the names. Hidden flags are still offered
/// if nothing else is.
fn command_to_complete() -> clap::Command {
    fn hide_flags(command: clap::Command) -> clap::Command {
        command
            .disable_help_flag(true)
            .mut_args(|arg| if arg.is_positional() { arg } else { arg.hide(true) })
            .mut_subcommands(hide_flags)
    }

    let is_new_word = std::env::args_os().next_back().is_some_and(|word| word.is_empty());
    if is_new_word { hide_flags(Cli::build_command()) } else { Cli::build_command() }
}

/// Completes `kubectl pitstop`.
///
/// kubectl runs `kubectl_complete-PLUGIN` with the arguments after the plugin name. It expects one candidate
/// per line, with a tab before its description, and a final `:N` directive, where 4 disables file completion.
struct Kubectl;

impl EnvCompleter for Kubectl {
    fn name(&self) -> &'static str {
        "kubectl"
    }

    fn is(&self, name: &str) -> bool {
        name == self.name()
    }

    fn write_registration(
        &self,
        variable: &str,
        _name: &str,
        _bin: &str,
        completer: &str,
        out: &mut dyn Write,
    ) -> Result<(), std::io::Error> {
        writeln!(out, "#!/bin/sh")?;
        writeln!(out, "# kubectl_complete-pitstop: on PATH and executable, it completes `kubectl pitstop`")?;
        writeln!(out, "program=$(command -v {completer} || command -v kubectl-{completer}) || exit 0")?;
        writeln!(out, "{variable}=kubectl exec \"$program\" -- {completer} \"$@\"")
    }

    fn write_complete(
        &self,
        command: &mut clap::Command,
        args: Vec<OsString>,
        cwd: Option<&Path>,
        out: &mut dyn Write,
    ) -> Result<(), std::io::Error> {
        let last = args.len().saturating_sub(1);
        for candidate in engine::complete(command, args, last, cwd)? {
            let help = candidate.get_help().map(ToString::to_string).unwrap_or_default();
            let help = help.lines().next().unwrap_or_default();
            writeln!(out, "{}\t{help}", candidate.get_value().to_string_lossy())?;
        }
        writeln!(out, ":4")
    }
}

/// Builds candidates from pairs of name and description.
fn candidates(names: impl IntoIterator<Item = (String, String)>) -> Vec<CompletionCandidate> {
    let candidate = |(name, help): (String, String)| {
        CompletionCandidate::new(name).help((!help.is_empty()).then(|| help.into()))
    };
    names.into_iter().map(candidate).collect()
}

/// Returns the value of `flag` on the command line being completed. Bash splits `--flag=value` at the equals
/// sign.
fn flag_value(flag: &str) -> Option<String> {
    let args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let index = args.iter().rposition(|arg| arg.split('=').next() == Some(flag))?;
    let value = match args[index].split_once('=') {
        Some((_, value)) => value,
        None => args[index + 1..].iter().find(|arg| *arg != "=")?,
    };
    (!value.is_empty()).then(|| value.to_owned())
}

fn kube_options() -> KubeOptions {
    KubeOptions {
        kubeconfig: flag_value("--kubeconfig").map(Into::into),
        context: flag_value("--context"),
        cluster: flag_value("--cluster"),
        user: flag_value("--user"),
        as_user: flag_value("--as"),
        request_timeout: Some(API_TIMEOUT),
        read_only: true,
        ..KubeOptions::default()
    }
}

/// Completes the kubeconfig's context names.
pub(super) fn contexts() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        let options = KubeOptions { context: None, ..kube_options() };
        let entries = kubeconfig_names(&options).unwrap_or_default();
        candidates(entries.contexts.into_iter().map(|name| (name, String::new())))
    })
}

/// Completes the kubeconfig's cluster names.
pub(super) fn clusters() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        let entries = kubeconfig_names(&kube_options()).unwrap_or_default();
        candidates(entries.clusters.into_iter().map(|name| (name, String::new())))
    })
}

/// Completes the kubeconfig's user names.
pub(super) fn users() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        let entries = kubeconfig_names(&kube_options()).unwrap_or_default();
        candidates(entries.users.into_iter().map(|name| (name, String::new())))
    })
}

/// Connects to the cluster and reads from it, or returns `None` if that fails or takes too long.
fn read_cluster<T>(read: impl AsyncFnOnce(Cluster) -> Option<T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let work = async { read(Cluster::connect(&kube_options()).await.ok()?).await };
    let result = runtime.block_on(async { tokio::time::timeout(API_TIMEOUT, work).await });
    runtime.shutdown_background();
    result.ok().flatten()
}

/// Completes node names from the cluster.
pub(super) fn nodes() -> ArgValueCandidates {
    ArgValueCandidates::new(node_names)
}

/// Completes what a run acts on: PDBs for `resolve`, and otherwise nodes.
pub(super) fn operands() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        if std::env::args_os().any(|arg| arg == "resolve") { budget_names() } else { node_names() }
    })
}

fn node_names() -> Vec<CompletionCandidate> {
    let rows = read_cluster(async |cluster| cluster.list_nodes().await.ok()).unwrap_or_default();
    candidates(rows.into_iter().map(|row| {
        let mut labels = row.roles.clone();
        labels.extend(row.cordoned.then(|| "cordoned".to_owned()));
        (row.name.0.to_string(), labels.join(", "))
    }))
}

/// Lists the PDBs in the namespace of `-n` by name, or else all as `NAMESPACE/NAME`.
fn budget_names() -> Vec<CompletionCandidate> {
    let namespace = flag_value("-n").or_else(|| flag_value("--namespace"));
    let rows = read_cluster(async |cluster| match &namespace {
        Some(namespace) => cluster.list_budgets_in_namespace(namespace).await.ok(),
        None => cluster.list_budgets().await.ok(),
    });

    candidates(rows.unwrap_or_default().into_iter().map(|row| {
        let name = if namespace.is_some() { row.key.name.to_string() } else { row.key.to_string() };
        (name, format!("{} allowed", row.allowed))
    }))
}

/// Completes the IDs of local runs, newest first.
pub(super) fn runs() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        const MAX_RUNS: usize = 100;
        let history = journal::History::open(&crate::config::state_dir());
        let entries = history.recent().filter(|entry| history.is_top_level(entry));
        let records = entries.take(MAX_RUNS).filter_map(journal::Entry::skim);
        candidates(records.map(|record| {
            let nodes: Vec<&str> = record.header.nodes.iter().map(|node| node.as_str()).collect();
            let help = format!("{} {}, {}", record.header.kind, nodes.join(", "), record.state().label());
            (record.header.run.0.clone(), help)
        }))
    })
}

/// Completes remedy names.
pub(super) fn remedies() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        candidates(Remedy::ALL.into_iter().map(|remedy| (remedy.name().to_owned(), String::new())))
    })
}

/// Completes the names of checks and remedies.
pub(super) fn explained() -> ArgValueCandidates {
    ArgValueCandidates::new(|| {
        let entries = crate::commands::explain::entries().into_iter();
        candidates(entries.map(|entry| (entry.name, entry.summary.to_owned())))
    })
}

/// Completes built-in scenario names and file paths.
pub(super) fn scenarios() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let has_prefix = |name: &&str| typed.to_str().is_some_and(|typed| name.starts_with(typed));
        let names = BUILT_IN.iter().map(|(name, _)| *name).filter(has_prefix);
        let mut completions = candidates(names.map(|name| (name.to_owned(), String::new())));
        completions.extend(PathCompleter::file().complete(typed));
        completions
    })
}
