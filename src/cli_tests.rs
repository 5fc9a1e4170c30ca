//! Tests for command-line parsing.

use super::*;
use crate::domain::config::DrainOptions;
use clap::CommandFactory;
use clap::error::ErrorKind;
use std::ffi::OsString;

fn words(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::read(&words(line))
}

/// Parses `line`, which must be a command that starts a run.
fn run(line: &str) -> RunArgs {
    match parse(line).unwrap_or_else(|error| panic!("{line}: {error}")).command {
        Some(CliCommand::Run(args)) => args,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn the_definitions_are_sound() {
    Cli::command().debug_assert();
}

#[test]
fn bare_pitstop_is_the_console() {
    assert!(parse("pitstop").unwrap().command.is_none());
    assert_eq!(parse("pitstop --context east").unwrap().global.context.as_deref(), Some("east"));
}

#[test]
fn quiet_times_are_by_role() {
    let line = "pitstop run reboot cp-1 --master-interval 5m --node-interval 20";
    let intervals = run(line).how.intervals;
    assert_eq!(intervals.control_plane, Some(Duration::from_mins(5)));
    assert_eq!(intervals.node, Some(Duration::from_secs(20)), "a bare number is seconds");
    assert!(parse("pitstop run reboot cp-1 --node-interval soon").is_err());
}

#[test]
fn drain_flags_are_kubectls() {
    let RunArgs { target, how: HowFlags { drain, .. }, start, .. } =
        run("pitstop run drain w1 w2 --ignore-daemonsets=false --force --grace-period=-1 --timeout=90s \
         --pod-selector app=web --skip-wait-for-delete-timeout 5 --yes");
    assert!(start.yes && target.nodes == ["w1", "w2"]);
    assert_eq!(
        drain.options().unwrap(),
        DrainOptions {
            ignore_daemonsets: false,
            force: true,
            timeout: Duration::from_secs(90),
            pod_selector: "app=web".into(),
            skip_wait_for_delete: Duration::from_secs(5),
            ..DrainOptions::default()
        }
    );
}

#[test]
fn without_flags_the_drain_is_as_the_console_has_it() {
    let cli = parse("pitstop plan drain w1 --ignore-daemonsets").unwrap();
    let Some(CliCommand::Plan(PlanArgs { how: HowFlags { drain, .. }, .. })) = cli.command else {
        panic!("{cli:?}")
    };
    assert_eq!(drain.options().unwrap(), DrainOptions::default());
}

#[test]
fn what_cannot_be_meant_is_told_in_one_sentence() {
    let told = |flags: &str| {
        let line = format!("pitstop run drain w1 {flags}");
        match parse(&line) {
            Ok(_) => run(&line).how.drain.options().unwrap_err().message,
            Err(error) => sentence(&error, &words(&line)),
        }
    };
    for (flags, words) in [
        ("--grace-period -5", "--grace-period -5 is not"),
        ("--timeout -5s", "invalid value '-5s' for '--timeout <TIME>'"),
        ("--skip-wait-for-delete-timeout -1", "--skip-wait-for-delete-timeout -1 is not"),
        ("--parallel 0", "--parallel 0 is not possible"),
        ("--pod-selector a=b,,", "--pod-selector \"a=b,,\" cannot be read"),
        ("--dry-run=maybe", "invalid value 'maybe' for '--dry-run"),
        ("--no-such-flag", "unexpected argument '--no-such-flag'"),
    ] {
        let text = told(flags);
        assert!(text.contains(words) && !text.contains('\n'), "{flags}: {text}");
    }
}

#[test]
fn dry_runs_are_named_as_kubectl_names_them() {
    for (flag, want) in [
        ("", DryRun::None),
        ("--dry-run", DryRun::Client),
        ("--dry-run=client", DryRun::Client),
        ("--dry-run=server", DryRun::Server),
        ("--dry-run=none", DryRun::None),
    ] {
        let RunArgs { start, target, .. } =
            run(&format!("pitstop run drain w1 {flag} -l a=b --chunk-size 10"));
        assert_eq!((start.dry_run, target.selector.as_deref()), (want, Some("a=b")), "{flag}");
    }
}

#[test]
fn what_is_not_built_is_not_offered() {
    for line in ["pitstop run restart cp-1", "pitstop snapshot --to ftp://b/x"] {
        assert!(parse(line).is_err(), "{line}");
    }
    assert_eq!(parse("pitstop run").unwrap_err().kind(), ErrorKind::MissingRequiredArgument);
    assert!(parse("pitstop demo --speed 0").is_err());
}

#[test]
fn help_texts() {
    let mut command = Cli::command().term_width(100);
    command.build();
    let mut pages = vec![command.render_long_help().to_string()];
    for name in ["plan", "run", "drain", "snapshot", "sim", "runs", "completions"] {
        let page = command.find_subcommand_mut(name).unwrap();
        pages.push(page.render_help().to_string());
    }
    insta::assert_snapshot!(pages.join("\n=====\n"));
}

#[test]
fn what_kubectls_users_type_is_the_run_of_its_kind() {
    for (typed, written) in [
        ("cordon w1", "run cordon w1"),
        ("uncordon -l a=b --yes", "run uncordon -l a=b --yes"),
        ("drain w1 w2 --force --timeout 5m", "run drain w1 w2 --force --timeout 5m"),
        ("reboot cp-1 --patch-timeout 5m", "run reboot cp-1 --patch-timeout 5m"),
        ("roll --all --max-unavailable 2 --keep-going", "run roll --all --max-unavailable 2 --keep-going"),
        ("replace w1 --node-interval 5", "run replace w1 --node-interval 5"),
    ] {
        let [short, long] = [typed, written].map(|line| format!("{:?}", run(&format!("pitstop {line}"))));
        assert_eq!(short, long);
    }
    assert!(parse("pitstop cordon w1 --force").is_err(), "kubectl refuses it too");
}

#[test]
fn flags_are_there_or_not_as_kubectl_reads_them() {
    for (flags, force, yes) in [
        ("--force=true --yes=1", true, true),
        ("--force=false --yes", false, true),
        ("--force --force=false", false, false),
        ("--force=false --force", true, false),
        ("--force --force", true, false),
        ("-y --force=T", true, true),
    ] {
        let args = run(&format!("pitstop drain w1 {flags}"));
        assert_eq!((args.how.drain.force, args.start.yes), (force, yes), "{flags}");
    }
    assert!(run("pitstop drain w1 --delete-local-data").how.drain.delete_emptydir_data);
    assert!(run("pitstop roll w1 --canary=false").how.roll.no_canary);
    let typed =
        run("pitstop drain w1 -n shop -v=6 --context= --ignore-daemonsets=F --timeout=.5h --dry-run=TRUE");
    assert_eq!(
        (typed.how.drain.ignore_daemonsets, typed.how.drain.timeout),
        (false, Duration::from_mins(30))
    );
    assert_eq!(typed.start.dry_run, DryRun::Client);
    assert_eq!(run("pitstop upgrade v1.35.1").how.upgrade.to, "v1.35.1".parse().ok());
    assert!(parse("pitstop drain w1 --force=maybe").is_err());
    assert_eq!(run("pitstop drain w1 --timeout 5m --timeout 10m").how.drain.timeout, Duration::from_mins(10));
}

#[test]
fn a_mistake_is_answered_with_what_may_have_been_meant() {
    for (line, meant, help) in [
        (
            "pitstop plan drain w1 --ignore-daemonset",
            "did you mean --ignore-daemonsets?",
            "pitstop plan --help",
        ),
        ("pitstop plna drain w1", "did you mean plan?", "pitstop --help"),
        ("pitstop completion bash", "did you mean completions?", "pitstop --help"),
        ("pitstop power-cycle w1", "write: pitstop run power-cycle", "pitstop --help"),
        ("pitstop run drian w1", "did you mean drain?", "pitstop run --help"),
        ("pitstop drain w1 -A", "a node is in no namespace", "pitstop drain --help"),
        ("pitstop drain w1 \u{2013}yes", "type --yes", "pitstop drain --help"),
        ("pitstop runs shwo", "did you mean show?", "pitstop runs --help"),
    ] {
        let told = sentence(&parse(line).unwrap_err(), &words(line));
        assert!(told.contains(meant) && told.contains(&format!("({help} ")), "{line}: {told}");
    }
}

#[test]
fn a_command_lists_no_flag_that_it_refuses() {
    let mut all = Cli::command();
    for (command, refused, taken) in [
        ("drain", &["--accept-outage", "--no-drain"][..], "--parallel"),
        ("reboot", &["--parallel"], "--accept-outage"),
        ("roll", &["--parallel"], "--accept-outage"),
        ("upgrade", &["--parallel", "--action"], "--accept-outage"),
    ] {
        let command = all.find_subcommand_mut(command).expect("a command");
        let help = command.render_long_help().to_string();
        let is_listed = |flag: &str| help.split_whitespace().any(|word| word == flag);
        assert!(!refused.iter().any(|flag| is_listed(flag)) && is_listed(taken), "{}", command.get_name());
    }
}

#[test]
fn without_flags_a_run_is_as_it_is_by_default() {
    let args = run("pitstop run roll w1");
    assert_eq!((args.how.drain, args.how.roll), (DrainFlags::default(), RollFlags::default()));
}

#[test]
fn every_command_has_its_manual_page() {
    let dir = tempfile::tempdir().unwrap();
    manual::write(&dir.path().join("man1")).unwrap();
    let page = |name: &str| std::fs::read_to_string(dir.path().join("man1").join(name)).unwrap();
    assert!(page("pitstop.1").contains("pitstop\\-drain(1)"));
    assert!(page("pitstop-drain.1").contains("delete\\-emptydir\\-data"));
    assert!(page("pitstop-runs-resume.1").contains(".TH pitstop-runs-resume 1"));
    let shown = manual::page(&["runs".to_owned(), "resume".to_owned()]).unwrap();
    assert_eq!(shown, page("pitstop-runs-resume.1").trim_end());
    assert!(manual::page(&["plna".to_owned()]).is_err());
}

#[test]
fn what_the_console_rehearses_is_taken() {
    use crate::console::dialog::rehearsal::words;
    use crate::domain::guard::Request;
    use crate::domain::plan::Kind;
    for kind in [Kind::Drain, Kind::Reboot, Kind::Roll] {
        let selector = "app in (a, b)".to_owned();
        let drain = DrainOptions { pod_selector: selector, force: true, ..DrainOptions::default() };
        let roll = (kind == Kind::Roll).then(Box::default);
        let request = Request { drain, roll, ..Request::new(kind, vec!["worker-1".into()]) };
        let words = words(&request).expect("it can be played");
        assert!(Cli::try_parse_from(std::iter::once("pitstop".to_owned()).chain(words)).is_ok(), "{kind}");
    }
    assert_eq!(words(&Request::new(Kind::Cordon, vec!["worker-1".into()])), None);
}
