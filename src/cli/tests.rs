//! Tests for command-line parsing.

use super::*;
use crate::domain::DrainOptions;
use crate::domain::forecast::pod_wait::PodWait;
use clap::CommandFactory;
use clap::error::ErrorKind;
use std::ffi::OsString;

fn split_args(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::parse_args(&split_args(line))
}

/// Parses `line`, which must be a command that starts a run.
fn parse_run(line: &str) -> RunArgs {
    match parse(line).unwrap_or_else(|error| panic!("{line}: {error}")).command {
        Some(CliCommand::Run(args)) => args,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn clap_definition_is_valid() {
    Cli::command().debug_assert();
}

#[test]
fn subcommand_is_optional() {
    assert!(parse("pitstop").unwrap().command.is_none());
    assert_eq!(parse("pitstop --context east").unwrap().global.context.as_deref(), Some("east"));
}

#[test]
fn parses_intervals_per_role() {
    let line = "pitstop run reboot cp-1 --master-interval 5m --node-interval 20";
    let intervals = parse_run(line).how.intervals;
    assert_eq!(intervals.control_plane, Some(Duration::from_mins(5)));
    assert_eq!(intervals.node, Some(Duration::from_secs(20)), "a bare number is seconds");
    assert!(parse("pitstop run reboot cp-1 --node-interval soon").is_err());
}

#[test]
fn parses_kubectl_drain_flags() {
    let RunArgs { target, how: ExecutionFlags { drain, .. }, start, .. } = parse_run(
        "pitstop run drain w1 w2 --ignore-daemonsets=false --force --grace-period=-1 --timeout=90s \
         --pod-selector app=web --skip-wait-for-delete-timeout 5 --yes",
    );
    assert!(start.yes && target.nodes == ["w1", "w2"]);
    assert_eq!(
        drain.options().unwrap(),
        DrainOptions {
            ignore_daemonsets: false,
            force: true,
            timeout: Duration::from_secs(90),
            pod_selector: "app=web".into(),
            skip_wait_for_delete: Duration::from_secs(5),
            wait: Some(PodWait { selectors: Vec::new(), timeout: Duration::from_secs(90) }),
            ..DrainOptions::default()
        }
    );
}

#[test]
fn drain_flags_default_to_drain_options() {
    let cli = parse("pitstop plan drain w1 --ignore-daemonsets").unwrap();
    let Some(CliCommand::Plan(PlanArgs { how: ExecutionFlags { drain, .. }, .. })) = cli.command else {
        panic!("{cli:?}")
    };
    assert_eq!(drain.options().unwrap(), DrainOptions::default());
}

#[test]
fn reports_invalid_flags_in_one_line() {
    let error_for = |flags: &str| {
        let line = format!("pitstop run drain w1 {flags}");
        match parse(&line) {
            Ok(_) => parse_run(&line).how.drain.options().unwrap_err().message,
            Err(error) => format_usage_error(&error, &split_args(&line)),
        }
    };

    for (flags, expected) in [
        ("--grace-period -5", "invalid --grace-period -5: must be"),
        ("--timeout -5s", "invalid value '-5s' for '--timeout <DURATION>'"),
        ("--skip-wait-for-delete-timeout -1", "invalid --skip-wait-for-delete-timeout -1: must be"),
        ("--parallel 0", "invalid --parallel 0: must be at least 1"),
        ("--pod-selector a=b,,", "invalid --pod-selector \"a=b,,\""),
        ("--wait-for-pods a=b,,", "invalid --wait-for-pods \"a=b,,\""),
        ("--wait-for-pods=", "must be a label selector, auto or none"),
        ("--dry-run=maybe", "invalid value 'maybe' for '--dry-run"),
        ("--no-such-flag", "unexpected argument '--no-such-flag'"),
    ] {
        let text = error_for(flags);
        assert!(text.contains(expected) && !text.contains('\n'), "{flags}: {text}");
    }
}

#[test]
fn parses_kubectl_dry_run_values() {
    for (flag, expected) in [
        ("", DryRun::None),
        ("--dry-run", DryRun::Client),
        ("--dry-run=client", DryRun::Client),
        ("--dry-run=server", DryRun::Server),
        ("--dry-run=none", DryRun::None),
    ] {
        let RunArgs { start, target, .. } =
            parse_run(&format!("pitstop run drain w1 {flag} -l a=b --chunk-size 10"));
        assert_eq!((start.dry_run, target.selector.as_deref()), (expected, Some("a=b")), "{flag}");
    }
}

#[test]
fn rejects_unsupported_arguments() {
    for line in ["pitstop run restart cp-1", "pitstop snapshot --to ftp://b/x"] {
        assert!(parse(line).is_err(), "{line}");
    }
    assert_eq!(parse("pitstop run").unwrap_err().kind(), ErrorKind::MissingRequiredArgument);
    assert!(parse("pitstop demo --speed 0").is_err());
}

/// Renders the help of the command at `path` as `--help` does.
fn help_of(path: &str, width: usize) -> String {
    let command = help::condense(Cli::build_command()).term_width(width);
    let help = command.try_get_matches_from(split_args(&format!("pitstop {path} --help"))).unwrap_err();
    assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{path}");
    help.to_string()
}

#[test]
fn help_texts() {
    let pages = ["", "plan", "run", "drain", "resolve", "snapshot", "sim", "runs", "completions"];
    insta::assert_snapshot!(pages.map(|path| help_of(path, 100)).join("\n=====\n"));
}

#[test]
fn every_visible_command_is_in_one_group() {
    let root = Cli::command();
    let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
    let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
    let mut grouped = COMMAND_GROUPS.map(|(_, names)| names).concat();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible);
}

#[test]
fn help_of_drain_is_short() {
    let help = help_of("drain", 100);
    assert!(help.lines().count() <= 70, "{help}");
}

#[test]
fn global_flags_are_listed_only_by_options() {
    let root = Cli::command();
    let options = render_global_flags();
    let drain = help_of("drain", 100);
    let lists = |help: &str, flag: &str| {
        let rows = help.lines().filter(|line| line.trim_start().starts_with('-'));
        rows.flat_map(|row| row.split_whitespace().take(2)).any(|word| word == flag)
    };
    for long in root.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(clap::Arg::get_long) {
        let flag = format!("--{long}");
        assert!(lists(&options, &flag) && !lists(&drain, &flag), "{flag}");
    }
}

#[test]
fn shorthand_expands_to_run_command() {
    for (shorthand, expanded) in [
        ("cordon w1", "run cordon w1"),
        ("uncordon -l a=b --yes", "run uncordon -l a=b --yes"),
        ("drain w1 w2 --force --timeout 5m", "run drain w1 w2 --force --timeout 5m"),
        ("reboot cp-1 --patch-timeout 5m", "run reboot cp-1 --patch-timeout 5m"),
        ("roll --all --max-unavailable 2 --keep-going", "run roll --all --max-unavailable 2 --keep-going"),
        ("replace w1 --node-interval 5", "run replace w1 --node-interval 5"),
        ("resolve a/b --remedy surge --pod a/b-0", "run resolve a/b --remedy surge --pod a/b-0"),
        ("power-cycle w1 --next-boot pxe", "run power-cycle w1 --next-boot pxe"),
        ("power-off w1 --next-boot disk --yes", "run power-off w1 --next-boot disk --yes"),
        ("move green --keep-old 2d", "run move green --keep-old 2d"),
    ] {
        let [short, long] =
            [shorthand, expanded].map(|line| format!("{:?}", parse_run(&format!("pitstop {line}"))));
        assert_eq!(short, long);
    }
}

#[test]
fn commands_keep_the_flags_of_their_kind() {
    use crate::domain::{NextBoot, Remedy};
    let resolve = parse_run("pitstop resolve shop/web --remedy surge --pod shop/web-0");
    assert_eq!((resolve.target.kind, resolve.remedy), (Action::Run(Kind::Resolve), Some(Remedy::Surge)));
    assert!(resolve.target.nodes == ["shop/web"] && resolve.pods.pods == ["shop/web-0"]);
    let power = parse_run("pitstop power-off w1 --next-boot pxe");
    assert_eq!((power.target.kind, power.own.next_boot), (Action::Run(Kind::PowerOff), Some(NextBoot::Pxe)));
    assert_eq!(parse_run("pitstop move green --keep-old 2d").own.keep_old, Duration::from_hours(48));
    for line in ["pitstop resolve shop/web -l a=b", "pitstop drain w1 --remedy surge"] {
        assert_eq!(parse(line).unwrap_err().kind(), ErrorKind::ArgumentConflict, "{line}");
    }
}

#[test]
fn both_names_set_the_number_of_nodes_at_once() {
    use crate::domain::run::roll::MaxUnavailable::{Nodes, Percent};

    for (line, parallel, max_unavailable) in [
        ("drain w1 w2 --max-unavailable 2", 2, Nodes(1)),
        ("run --max-unavailable=3 drain w1 --max-unavailable 2", 2, Nodes(1)),
        ("roll --parallel 20% --all", 1, Percent(20)),
        ("upgrade v1.35.1 --parallel=3", 1, Nodes(3)),
    ] {
        let how = parse_run(&format!("pitstop {line}")).how;
        assert_eq!((how.drain.parallel, how.roll.max_unavailable), (parallel, max_unavailable), "{line}");
    }

    let job_args = parse_run("pitstop roll --all --parallel 2 --detach").detach.job_args;
    assert_eq!(job_args, ["roll", "--max-unavailable=2", "--all"]);

    for (line, kind) in [
        ("drain w1 --max-unavailable 20%", ErrorKind::ValueValidation),
        ("drain w1 --max-unavailable 1 --parallel 2", ErrorKind::ArgumentConflict),
        ("roll --all --max-unavailable 1 --parallel 2", ErrorKind::ArgumentConflict),
        ("reboot w1 --parallel 2", ErrorKind::ArgumentConflict),
        ("roll --all --parallel", ErrorKind::InvalidValue),
    ] {
        assert_eq!(parse(&format!("pitstop {line}")).unwrap_err().kind(), kind, "{line}");
    }
}

#[test]
fn both_names_set_the_target_version() {
    for flag in ["--to ", "--to-version ", "--to-version="] {
        assert_eq!(
            parse_run(&format!("pitstop upgrade {flag}v1.35.1")).how.upgrade.to,
            "v1.35.1".parse().ok()
        );
        let command = parse(&format!("pitstop watch {flag}v1.35.1")).unwrap().command;
        let Some(CliCommand::Watch { to_version, .. }) = command else { panic!("{command:?}") };
        assert_eq!(to_version.as_deref(), Some("v1.35.1"));
    }
}

#[test]
fn simulate_is_rehearse() {
    let command = parse("pitstop simulate drain w1 --times 3").unwrap().command;
    assert!(matches!(command, Some(CliCommand::Rehearse(RehearseArgs { times: 3, .. }))), "{command:?}");
    let refused = parse("pitstop simulate drain w1 --node-interval 1m").unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ArgumentConflict);
}

#[test]
fn accepts_kubectl_flag_syntax() {
    for (flags, force, yes) in [
        ("--force=true --yes=1", true, true),
        ("--force=false --yes", false, true),
        ("--force --force=false", false, false),
        ("--force=false --force", true, false),
        ("--force --force", true, false),
        ("-y --force=T", true, true),
    ] {
        let args = parse_run(&format!("pitstop drain w1 {flags}"));
        assert_eq!((args.how.drain.force, args.start.yes), (force, yes), "{flags}");
    }

    assert!(parse_run("pitstop roll w1 --canary=false").how.roll.no_canary);

    let parsed = parse_run(
        "pitstop drain w1 -n shop -v=6 --context= --ignore-daemonsets=F --timeout=.5h --dry-run=TRUE",
    );
    assert_eq!(
        (parsed.how.drain.ignore_daemonsets, parsed.how.drain.timeout),
        (false, Some(Duration::from_mins(30)))
    );
    assert_eq!(parsed.start.dry_run, DryRun::Client);
    assert_eq!(parse_run("pitstop upgrade v1.35.1").how.upgrade.to, "v1.35.1".parse().ok());
    assert!(parse("pitstop drain w1 --force=maybe").is_err());
    assert_eq!(
        parse_run("pitstop drain w1 --timeout 5m --timeout 10m").how.drain.timeout,
        Some(Duration::from_mins(10))
    );
}

#[test]
fn usage_errors_suggest_a_fix() {
    for (line, suggestion, help) in [
        (
            "pitstop plan drain w1 --ignore-daemonset",
            "did you mean --ignore-daemonsets?",
            "pitstop plan --help",
        ),
        ("pitstop plna drain w1", "did you mean pitstop plan?", "pitstop --help"),
        ("pitstop completion bash", "did you mean pitstop completions?", "pitstop --help"),
        ("pitstop run drian w1", "did you mean pitstop drain?", "pitstop run --help"),
        ("pitstop drain w1 -A", "nodes are not namespaced", "pitstop drain --help"),
        ("pitstop drain w1 \u{2013}yes", "use --yes", "pitstop drain --help"),
        ("pitstop runs shwo", "did you mean pitstop runs show?", "pitstop runs --help"),
    ] {
        let message = format_usage_error(&parse(line).unwrap_err(), &split_args(line));
        assert!(
            message.contains(suggestion) && message.contains(&format!("(see {help})")),
            "{line}: {message}"
        );
    }
}

#[test]
fn help_hides_unsupported_flags() {
    let mut root = Cli::command();
    for (command, hidden, listed) in [
        ("drain", &["--accept-outage", "--no-drain"][..], "--parallel"),
        ("reboot", &["--parallel"], "--accept-outage"),
        ("roll", &["--parallel"], "--accept-outage"),
        ("upgrade", &["--parallel", "--action"], "--accept-outage"),
    ] {
        let command = root.find_subcommand_mut(command).expect("a command");
        let help = command.render_long_help().to_string();
        let is_listed = |flag: &str| help.split_whitespace().any(|word| word == flag);
        assert!(!hidden.iter().any(|flag| is_listed(flag)) && is_listed(listed), "{}", command.get_name());
    }
}

#[test]
fn default_flags_match_clap_defaults() {
    let args = parse_run("pitstop run roll w1");
    assert_eq!((args.how.drain, args.how.roll), (DrainFlags::default(), RollFlags::default()));
}

#[test]
fn generates_man_page_for_every_command() {
    let dir = tempfile::tempdir().unwrap();
    crate::commands::man::write_pages(&dir.path().join("man1")).unwrap();
    let page = |name: &str| std::fs::read_to_string(dir.path().join("man1").join(name)).unwrap();
    assert!(page("pitstop.1").contains("pitstop\\-drain(1)"));
    assert!(page("pitstop-drain.1").contains("delete\\-emptydir\\-data"));
    assert!(
        page("pitstop-drain.1").contains(".SH EXAMPLES\n.nf\n") && page("pitstop.1").contains(".SH FILES")
    );
    assert!(page("pitstop-drain.1").contains("User to impersonate"), "global flags are described");
    assert!(page("pitstop-runs-resume.1").contains(".TH pitstop-runs-resume 1"));
    let rendered = crate::commands::man::render_page(&["runs".to_owned(), "resume".to_owned()]).unwrap();
    assert_eq!(rendered, page("pitstop-runs-resume.1").trim_end());
    assert!(crate::commands::man::render_page(&["plna".to_owned()]).is_err());
}

#[test]
fn parses_rehearse_args_built_by_console() {
    use crate::console::dialogs::confirm::rehearsal::rehearse_args;
    use crate::domain::run::guard::Request;
    use crate::domain::run::kinds::Kind;
    for kind in [Kind::Drain, Kind::Reboot, Kind::Roll] {
        let selector = "app in (a, b)".to_owned();
        let drain = DrainOptions { pod_selector: selector, force: true, ..DrainOptions::default() };
        let roll = (kind == Kind::Roll).then(Box::default);
        let request = Request { drain, roll, ..Request::new(kind, vec!["worker-1".into()]) };
        let args = rehearse_args(&request).expect("it can be simulated");
        assert!(Cli::try_parse_from(std::iter::once("pitstop".to_owned()).chain(args)).is_ok(), "{kind}");
    }
    assert_eq!(rehearse_args(&Request::new(Kind::Cordon, vec!["worker-1".into()])), None);
}

#[test]
fn verbose_flag_does_not_take_kubectls_log_level() {
    for (flags, is_verbose) in
        [("-v", true), ("-yv", true), ("-v=6", false), ("-v 6", false), ("-v6", false), ("--v=6", false)]
    {
        let line = format!("pitstop drain {flags} w1");
        assert_eq!(parse(&line).unwrap().global.verbose, is_verbose, "{flags}");
        assert_eq!(parse_run(&line).target.nodes, ["w1"], "{flags}");
    }
}

#[test]
fn every_command_has_examples_that_parse() {
    fn visit(command: &clap::Command, path: &str) {
        let sections = help::Entry::find(path).sections;
        let (_, examples) = sections.iter().find(|(title, _)| *title == "Examples").expect(path);
        for example in examples.lines().filter(|line| line.starts_with("  pitstop")) {
            let args = crate::domain::base::shell::split(
                example.split(['|', '>']).next().unwrap().replace('~', "").trim(),
            );
            let args: Vec<OsString> = args.unwrap().into_iter().map(OsString::from).collect();
            assert!(Cli::parse_args(&args).is_ok() && example.len() <= 80, "{example}");
        }
        for subcommand in command.get_subcommands() {
            visit(subcommand, &format!("{path} {}", subcommand.get_name()));
        }
    }

    visit(&Cli::command(), "pitstop");
}

#[test]
fn demo_and_sim_help_list_every_scenario() {
    for command in ["demo", "sim"] {
        let help = parse(&format!("pitstop {command} --help")).unwrap_err().to_string();
        for (name, _) in crate::sim::scenario::BUILT_IN {
            assert!(help.contains(&format!("\n  {name} ")), "{name}: {help}");
        }
    }
}

#[test]
fn explicit_timeout_shortens_only_the_default_wait() {
    for (flags, minutes) in [
        ("", 60),
        (" --timeout 5m", 5),
        (" --timeout 30m", 30),
        (" --timeout 2h", 60),
        (" --timeout 0", 60),
        (" --timeout 5m --wait-for-pods-timeout 1h", 60),
        (" --timeout 5m --wait-for-pods auto", 60),
    ] {
        let options = parse_run(&format!("pitstop drain w1{flags}")).how.drain.options().unwrap();
        assert_eq!(options.wait_timeout(), Duration::from_mins(minutes), "{flags}");
    }
}
