//! The plan, the refusal and the dialog of a run on the scenario `ordinary`.

mod agents;
mod dialog;
mod refusal;
mod volumes;

use crate::interrupted::repeated::yes;
use crate::printed::printed;
use pitstop::cli::{Cli, CliCommand};
use pitstop::commands::RunFlags;
use pitstop::commands::run::{RunOptions, run};
use pitstop::domain::{Exit, LockChoice, Policy};
use pitstop_testkit::env::TestEnv;
use std::ffi::OsString;

/// Runs the command `line`, which has `--yes` or `--dry-run`, and returns its exit status and its output.
async fn execute(env: &TestEnv, line: &str) -> (Exit, String) {
    let words: Vec<OsString> =
        ["pitstop"].into_iter().chain(line.split_whitespace()).map(Into::into).collect();
    let Some(CliCommand::Run(args)) = Cli::parse_args(&words).unwrap().command else { panic!("{line}") };
    let is_dry_run = line.contains("--dry-run");
    let options = RunOptions { is_dry_run, arguments: args.detach.job_args, ..yes() };

    let how = args.how;
    let flags = RunFlags {
        target: args.target,
        accept: how.accept,
        intervals: how.intervals,
        roll: how.roll,
        drain: how.drain,
    };
    let request = flags.to_request(&env.backends, LockChoice::Take).await.unwrap();
    let (result, mut lines) = printed(run(env.backends.clone(), &Policy::default(), request, &options)).await;
    let exit = result.unwrap_or_else(|failure| {
        lines.push(failure.to_line());
        Exit::from_failure(failure.kind)
    });
    (exit, lines.join("\n"))
}

/// Splits `output` before the command that it ends with, which is returned without `pitstop` and quotes.
fn split_command(output: &str) -> (&str, String) {
    let (before, command) = output.rsplit_once("\n  pitstop ").unwrap_or_else(|| panic!("{output}"));
    let command = command.replace(['\\', '"', '\''], "");
    (before, command.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Starts a scenario with a fixed clock and fixed pod names, on which the placement depends.
fn repeatable_cluster(scenario: &str) -> TestEnv {
    let start = jiff::Timestamp::from_second(1_800_000_000).unwrap();
    pitstop::backend::entropy::seed_thread(1, pitstop::domain::Stamp(start.as_millisecond()));
    pitstop::sim::entropy::seed_thread(1, start);
    TestEnv::new(scenario)
}

fn assert_snapshot(name: &str, text: &str) {
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(name, text));
}

#[tokio::test(start_paused = true)]
async fn each_plan_fits_a_screen() {
    let env = repeatable_cluster("ordinary");
    let mut plans = String::new();
    for (line, limit) in
        [("drain worker-1", 22), ("drain worker-2", 22), ("reboot worker-2", 22), ("roll --all", 35)]
    {
        let (exit, output) = execute(&env, &format!("{line} --dry-run")).await;
        assert_eq!(exit, Exit::Findings, "{output}");
        assert!(split_command(&output).0.lines().count() <= limit, "{output}");
        plans += &format!("$ pitstop plan {line}\n{output}\n\n");
    }
    assert_snapshot("ordinary_plans", &plans);
}
