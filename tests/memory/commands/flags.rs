//! Every flag, with every kind of run, in every form: it changes the plan, or is refused or warned about.

use clap::{CommandFactory, ValueEnum};
use pitstop::cli::{Action, Cli, CliCommand, ExecutionFlags, GlobalFlags, PodFlags, RunArgs, RunTarget};
use pitstop::commands::RunFlags;
use pitstop::config::ClusterConfig;
use pitstop::domain::{Kind, LockChoice, Request};
use pitstop::engine::{PlanInput, plan};
use pitstop::setup::Environment;
use pitstop_testkit::env::TestEnv;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

const FORMS: [&str; 5] = ["", "run", "plan", "rehearse", "runner"];

/// For each flag, the arguments that it needs in order to matter, and its use with a value other than the
/// default.
const USES: &[(&str, &str, &str)] = &[
    ("accept", "", "--accept drain-blocked=known"),
    ("accept-outage", "", "--accept-outage"),
    ("action", "", "--action drain-only"),
    ("adopt-lock", "", "--adopt-lock"),
    ("ahead", "", "--ahead"),
    ("all", "", "--all"),
    ("approve-control-plane", "", "--approve-control-plane"),
    ("canary", "--no-canary", "--canary"),
    ("canary-pause", "", "--canary-pause 7m"),
    ("chunk-size", "", "--chunk-size 7"),
    ("control-plane-interval", "", "--control-plane-interval 7m"),
    ("cronjob", "--detach", "--cronjob ops/pitstop"),
    ("delete-emptydir-data", "", "--delete-emptydir-data"),
    ("despite-quorum", "", "--despite-quorum"),
    ("detach", "", "--detach"),
    ("detach-timeout", "--detach", "--detach-timeout 7m"),
    ("disable-eviction", "", "--disable-eviction"),
    ("exclude-from-load-balancers", "", "--exclude-from-load-balancers"),
    ("force", "", "--force"),
    ("from", "", "--from etcd.db"),
    ("grace-period", "", "--grace-period 7"),
    ("if-needed", "", "--if-needed"),
    ("ignore-daemonsets", "", "--ignore-daemonsets=false"),
    ("keep-going", "", "--keep-going"),
    ("keep-old", "", "--keep-old 7d"),
    ("max-unavailable", "", "--max-unavailable 2"),
    ("next-boot", "", "--next-boot pxe"),
    ("no-canary", "", "--no-canary"),
    ("no-drain", "", "--no-drain"),
    ("node", "", "--node worker-1"),
    ("node-interval", "", "--node-interval 7m"),
    ("parallel", "", "--parallel 2"),
    ("patch-command", "", "--patch-command true"),
    ("patch-timeout", "--patch-command true", "--patch-timeout 7m"),
    ("pod", "", "--pod shop/web-0"),
    ("pod-selector", "", "--pod-selector app=web"),
    ("reason", "", "--reason disk"),
    ("reboot", "--to v1.35.1", "--reboot"),
    ("remedy", "", "--remedy surge"),
    ("require-quorum-lost", "", "--require-quorum-lost"),
    ("selector", "", "-l kubernetes.io/hostname=worker-2"),
    ("skip-wait-for-delete-timeout", "", "--skip-wait-for-delete-timeout 7"),
    ("surge", "", "--surge"),
    ("timeout", "", "--timeout 7m"),
    ("to", "", "--to v1.35.2"),
    ("unlocked", "", "--unlocked"),
    ("wait", "", "--wait"),
    ("wait-for-pods", "", "--wait-for-pods auto"),
    ("wait-for-pods-timeout", "--wait-for-pods auto", "--wait-for-pods-timeout 7m"),
];

/// The flags that decide how a command confirms, prints or exits, and never what a run does.
const OF_THE_FORM: [&str; 6] = ["yes", "dry-run", "strict", "output", "scenario", "times"];

/// The flags that must never be ignored by a kind that stops pods or nodes, not even with a warning.
const LIMITS: [&str; 14] = [
    "action",
    "approve-control-plane",
    "canary-pause",
    "control-plane-interval",
    "grace-period",
    "if-needed",
    "max-unavailable",
    "node-interval",
    "pod",
    "pod-selector",
    "require-quorum-lost",
    "selector",
    "timeout",
    "wait-for-pods",
];

#[derive(Debug, Clone, PartialEq, Eq)]
enum Handling {
    Refused,
    Warned,
    /// Holds what the run would do.
    Applied(String),
}

struct Bench {
    env: TestEnv,
    facts: PlanInput,
}

impl Bench {
    /// Returns how the command line is handled, or `None` if this form does not have the kind or one of the
    /// flags.
    async fn handle(&self, line: &str, flag: &str) -> Option<Handling> {
        let args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let cli = match Cli::parse_args(&args) {
            Ok(cli) => cli,
            Err(error) if error.kind() == clap::error::ErrorKind::ArgumentConflict => {
                return Some(Handling::Refused);
            }
            Err(_) => return None,
        };

        if cli.unused.iter().any(|unused| unused.flag == flag) {
            return Some(Handling::Warned);
        }

        Some(match cli.command.expect("a command") {
            CliCommand::Run(args) => self.describe_run(args).await,
            CliCommand::Runner { command } => {
                self.describe_run(command.into_run_args().expect("a run")).await
            }
            CliCommand::Plan(args) => {
                let own = format!("{:?} {:?} {:?}", args.own, args.pods, args.restore);
                self.describe(args.target, args.how, LockChoice::Take, &own).await
            }
            CliCommand::Rehearse(args) => self.describe(args.target, args.how, LockChoice::Take, "").await,
            other => panic!("{line}: {other:?}"),
        })
    }

    async fn describe_run(&self, args: RunArgs) -> Handling {
        let detach = (args.detach.detach, &args.detach.cronjob, args.detach.timeout());
        let own = format!("{:?} {:?} {:?} {detach:?}", args.own, args.pods, args.remedy);
        self.describe(args.target, args.how, args.start.lock(), &own).await
    }

    /// Describes the steps and those options of the plan that they use. `own` holds the flags that a command
    /// reads itself.
    async fn describe(
        &self,
        target: RunTarget,
        how: ExecutionFlags,
        lock: LockChoice,
        own: &str,
    ) -> Handling {
        let config = self.env.dir.path().join("empty.toml");
        std::fs::write(&config, "").expect("a file");

        let environment = Environment::new(&GlobalFlags { config: Some(config), ..GlobalFlags::default() });
        let Ok((flags, environment)) = RunFlags::new(target, how, environment.expect("an environment"))
        else {
            return Handling::Refused;
        };

        let has_own_request = [Action::Restore, Action::Run(Kind::Move)];
        if flags.target.kind == Action::Run(Kind::Resolve) {
            let args = flags
                .to_resolve_args(None, PodFlags::default(), &GlobalFlags::default(), &self.env.backends)
                .await;
            return Handling::Applied(format!("{args:?} {own}"));
        }
        if has_own_request.contains(&flags.target.kind) {
            return Handling::Applied(own.to_owned());
        }

        let Ok(request) = flags.to_request(&self.env.backends, lock).await else { return Handling::Refused };
        let mut facts = self.facts.clone();
        facts.settings.timing = environment.timing(&ClusterConfig::default());
        facts.settings.service = environment.service_options(&ClusterConfig::default());
        Handling::Applied(format!("{} {own}", describe_plan(&request, &facts)))
    }
}

fn describe_plan(request: &Request, facts: &PlanInput) -> String {
    let plan = plan(request, facts);
    let rules = request.kind.rules();
    // A plan stores these for every kind, and a roll plans the patch only when it reaches a node.
    let erases_memory = rules.cuts_power && plan.drain.delete_emptydir_data;
    let drain = (rules.drains.then_some(&plan.drain), erases_memory);
    let reason = (rules.drains || request.kind == Kind::Cordon).then_some(&plan.drain.reason);
    let lock = (rules.lock != pitstop::domain::LockUse::None).then_some(plan.lock);
    let accept = (!rules.only_schedulability).then_some(&plan.accept);
    let patch = plan.roll.as_ref().map(|_| &facts.settings.service.patch);
    let outage = rules.reboots && request.outage;
    format!("{:?}", (&plan.nodes, &plan.steps, &plan.roll, drain, reason, lock, accept, patch, outage))
}

/// Returns the command line of `action` in `form`, with operands that let `flag` matter.
fn base_line(form: &str, action: Action, flag: &str) -> String {
    let operand = match flag {
        "control-plane-interval" => "cp-2",
        _ => "worker-1",
    };
    let version = if action == Action::Upgrade { "--to v1.35.1" } else { "" };
    format!("pitstop {form} {} {operand} {version}", action.name())
}

#[test]
fn every_flag_has_a_use() {
    let root = Cli::command();
    let forms =
        ["run", "plan", "rehearse", "roll"].map(|name| root.find_subcommand(name).expect("a command"));
    let flags: BTreeSet<&str> =
        forms.iter().flat_map(|form| form.get_arguments()).filter_map(clap::Arg::get_long).collect();
    assert_eq!(flags, USES.iter().map(|(flag, ..)| *flag).chain(OF_THE_FORM).collect());
}

#[tokio::test(start_paused = true)]
async fn flag_changes_the_plan_or_is_refused_or_warned_about() {
    let env = TestEnv::new("[size]\ncontrol_planes = 3\nworkers = 2\n");
    let bench = Bench { facts: PlanInput::fetch(&env.backends).await.expect("facts"), env };
    let root = Cli::command();
    let mut applied = BTreeSet::new();
    // Many flags share a command line, and parsing it takes most of this test's time.
    let mut without_flag = BTreeMap::new();
    for action in Action::value_variants() {
        let has_kind = |form: &&str| match *form {
            "" => root.find_subcommand(action.name()).is_some(),
            "runner" => root
                .find_subcommand(form)
                .is_some_and(|runner| runner.find_subcommand(action.name()).is_some()),
            _ => true,
        };

        for (flag, needed, usage) in USES {
            let mut by_form = BTreeMap::new();
            for form in FORMS.into_iter().filter(has_kind) {
                let base = format!("{} {needed}", base_line(form, *action, flag));
                let selects = matches!(*flag, "all" | "selector");
                let line =
                    format!("{} {usage}", if selects { base.replace("worker-1", "") } else { base.clone() });
                let Some(handling) = bench.handle(&line, flag).await else { continue };

                if matches!(handling, Handling::Applied(_)) {
                    if !without_flag.contains_key(&base) {
                        let handling = bench.handle(&base, flag).await;
                        without_flag.insert(base.clone(), handling);
                    }
                    assert_ne!(Some(&handling), without_flag[&base].as_ref(), "dropped: {line}");
                    applied.insert(*flag);
                }

                let stops_nothing = matches!(action, Action::Run(kind) if kind.rules().only_schedulability);
                assert!(
                    handling != Handling::Warned || stops_nothing || !LIMITS.contains(flag),
                    "ignored: {line}"
                );

                // A Job neither detaches nor adopts a lock.
                if form != "runner" || !usage.contains("--adopt-lock") && !line.contains("--detach") {
                    by_form.insert(form, std::mem::discriminant(&handling));
                }
            }

            let is_same = by_form.values().all(|one| Some(one) == by_form.values().next());
            assert!(is_same && !by_form.is_empty(), "{} --{flag}: {by_form:?}", action.name());
        }
    }

    let unused: Vec<&str> =
        USES.iter().map(|(flag, ..)| *flag).filter(|flag| !applied.contains(flag)).collect();
    assert_eq!(unused, ["chunk-size"]);
}
