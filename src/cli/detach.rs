//! The flags of `--detach`, and the arguments that it passes to the Job.

use super::UnusedFlag;
use crate::backend::kube::JobKey;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use std::time::Duration;

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(10);
/// The flags of a run that concern only this machine.
const LOCAL_FLAGS: [&str; 7] = ["yes", "dry_run", "strict", "output", "detach", "cronjob", "detach_timeout"];
/// The global flags that affect the run itself. The others select a cluster or change the output.
const FORWARDED_GLOBAL_FLAGS: [&str; 2] = ["via", "probe"];

/// Flags that hand a run to a Job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Detach options")]
pub struct DetachFlags {
    /// Hand the run to a Job in the cluster, print its ID and return; requires the Helm chart
    #[arg(long, conflicts_with_all = ["adopt_lock", "unlocked"])]
    pub detach: bool,
    /// CronJob whose template the Job uses [default: the only one that the chart installed]
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = parse_key, requires = "detach")]
    pub cronjob: Option<JobKey>,
    /// How long to wait for the Job to start the run [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_wait, requires = "detach")]
    pub detach_timeout: Option<Duration>,
    /// The command and arguments that repeat this run in a Job.
    #[arg(skip)]
    pub job_args: Vec<String>,
}

impl DetachFlags {
    /// Returns how long the Job may take to start the run.
    pub fn timeout(&self) -> Duration {
        self.detach_timeout.unwrap_or(DEFAULT_TIMEOUT)
    }
}

/// Flags that hand a stopped run to a Job.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Detach options")]
pub struct ResumeDetachFlags {
    /// Continue the run in a new Job in the cluster, and return; requires the Helm chart
    #[arg(long, conflicts_with_all = ["patch_command", "approve"])]
    detach: bool,
    /// CronJob whose template the Job uses [default: the only one that the chart installed]
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = parse_key, requires = "detach")]
    cronjob: Option<JobKey>,
    /// How long to wait for the Job to resume the run [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_wait, requires = "detach")]
    detach_timeout: Option<Duration>,
}

impl From<ResumeDetachFlags> for DetachFlags {
    fn from(ResumeDetachFlags { detach, cronjob, detach_timeout }: ResumeDetachFlags) -> Self {
        Self { detach, cronjob, detach_timeout, job_args: vec!["resume".to_owned()] }
    }
}

fn parse_key(text: &str) -> Result<JobKey, String> {
    let parts = text.split_once('/').filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty());
    let (namespace, name) = parts.ok_or("must be NAMESPACE/NAME")?;
    Ok(JobKey { namespace: namespace.to_owned(), name: name.to_owned() })
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    let is_valid = |timeout: &Duration| (Duration::from_secs(1)..=Duration::from_hours(24)).contains(timeout);
    Some(super::parse_timeout(text)?).filter(is_valid).ok_or_else(|| "must be from 1s to 24h".to_owned())
}

/// Returns the subcommand and the arguments that the user gave, without those that are `unused` or concern
/// only this machine. Flags have the form `--name=value`, and `run KIND` becomes `KIND`.
pub(super) fn job_args(command: &Command, matches: &ArgMatches, unused: &[UnusedFlag]) -> Vec<String> {
    let Some((name, matches)) = matches.subcommand() else { return Vec::new() };
    let Some(subcommand) = command.find_subcommand(name) else { return Vec::new() };
    let own = subcommand.get_arguments().filter(|arg| !arg.is_global_set());
    let own = own.filter(|arg| !LOCAL_FLAGS.contains(&arg.get_id().as_str()));
    let own = own.filter(|arg| unused.iter().all(|unused| arg.get_long() != Some(&unused.flag)));
    let global =
        command.get_arguments().filter(|arg| FORWARDED_GLOBAL_FLAGS.contains(&arg.get_id().as_str()));

    let mut operands = Vec::new();
    let mut flags = Vec::new();
    let is_given = |arg: &&Arg| {
        let id = arg.get_id().as_str();
        matches.try_contains_id(id).unwrap_or(false)
            && matches.value_source(id) == Some(ValueSource::CommandLine)
    };

    for arg in own.chain(global).filter(is_given) {
        let values =
            matches.get_raw(arg.get_id().as_str()).into_iter().flatten().map(|raw| raw.to_string_lossy());
        match arg.get_long() {
            None => operands.extend(values.map(String::from)),
            Some(long) if arg.get_action().takes_values() => {
                flags.extend(values.map(|value| format!("--{long}={value}")));
            }
            Some(long) => flags.push(format!("--{long}")),
        }
    }
    (name != "run").then(|| name.to_owned()).into_iter().chain(operands).chain(flags).collect()
}
