//! The invariant "One refusal": if a request is refused and the cluster does not change, the command that the
//! refusal prints is not refused. A PDB that blocks is exempt.

use crate::harness::dice::Dice;
use crate::harness::front_end::{flags, options, policy};
use crate::harness::play::in_virtual_time;
use pitstop::cli::{Cli, CliCommand};
use pitstop::commands::run::{RunOptions, run};
use pitstop::domain::{Exit, GateId, LockChoice, RunChange, RunEvent, StepKind};
use pitstop::output::embedding::{Embedder, embed};
use pitstop_testkit::env::TestEnv;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const WORKLOADS: [&str; 11] = [
    "kind = 'Deployment'\nempty_dirs = { tmp = '/tmp' }",
    "kind = 'Deployment'\nempty_dirs = { work = '/work' }",
    "kind = 'Deployment'\nreplicas = 2\nempty_dirs = { work = '/work' }",
    "kind = 'StatefulSet'\nempty_dirs = { db = '/var/lib/db' }",
    "kind = 'Deployment'\ncpu = '700m'",
    "kind = 'Deployment'\ncpu = '700m'",
    "kind = 'Deployment'\ncpu = '700m'\nempty_dirs = { work = '/work' }",
    "kind = 'Deployment'\ncpu = '500m'",
    "kind = 'Pod'",
    "kind = 'StatefulSet'\nclaim = true\nlocal = true",
    "kind = 'Deployment'\nport = 80\nbudget = { min_available = 1 }",
];

const ROLL_FLAGS: &str = "--no-canary --node-interval=1s --control-plane-interval=1s";

/// What one command has printed and done.
#[derive(Default)]
struct Attempt {
    text: parking_lot::Mutex<String>,
    /// The findings that its runs have met, and that were not accepted.
    findings: parking_lot::Mutex<BTreeSet<GateId>>,
    /// The steps of the run that has announced its plan last.
    steps: parking_lot::Mutex<Vec<StepKind>>,
    has_cordoned: std::sync::atomic::AtomicBool,
    interrupts: Notify,
}

impl Embedder for Attempt {
    fn print(&self, line: &str) {
        *self.text.lock() += &format!("{line}\n");
    }

    fn observe(&self, event: &RunEvent) {
        match &event.change {
            RunChange::Child { child, .. } => self.observe(child),
            RunChange::Planned { plan } => *self.steps.lock() = plan.steps.iter().map(|it| it.kind).collect(),
            RunChange::StepStarted { step, .. }
                if self.steps.lock().get(*step) == Some(&StepKind::Cordon) =>
            {
                self.has_cordoned.store(true, std::sync::atomic::Ordering::Relaxed);
            }
            RunChange::GateRead { gate, .. } if !gate.verdict.allows_progress() => {
                self.findings.lock().insert(gate.name.clone());
            }
            _ => {}
        }
    }

    fn interrupts(&self) -> &Notify {
        &self.interrupts
    }
}

impl Attempt {
    fn has_cordoned(&self) -> bool {
        self.has_cordoned.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Returns the command that the output ends with or, if it has none, `line` with each flag that it advises.
    fn advised(&self, line: &str) -> String {
        let text = self.text.lock().replace(" \\\n", " ").replace(['"', '\''], "");
        if let Some(command) = text.lines().last().and_then(|last| last.strip_prefix("  pitstop ")) {
            return command.to_owned();
        }

        let words: Vec<&str> = text.split([' ', '\n', ';', ')']).collect();
        let mut advised = BTreeSet::new();
        for pair in words.windows(2) {
            match pair[0] {
                "--accept" if pair[1].ends_with("=REASON") => drop(advised.insert(pair.join(" "))),
                "--accept-outage" | "--delete-emptydir-data" | "--force" => {
                    advised.insert(pair[0].to_owned());
                }
                _ => {}
            }
        }
        advised.into_iter().fold(line.to_owned(), |line, flag| format!("{line} {flag}"))
    }
}

async fn attempt(env: &TestEnv, line: &str) -> (Exit, Arc<Attempt>) {
    let words: Vec<OsString> =
        ["pitstop"].into_iter().chain(line.split_whitespace()).map(Into::into).collect();
    let parsed = Cli::parse_args(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
    let Some(CliCommand::Run(args)) = parsed.command else { panic!("not a run: {line}") };
    let arguments = line.split_whitespace().map(str::to_owned).collect();
    let options = RunOptions { is_verbose: false, arguments, ..options() };
    let request = flags(args).to_request(&env.backends, LockChoice::Take).await.expect("a request");

    let attempt = Arc::new(Attempt::default());
    let result =
        embed(attempt.clone(), Box::pin(run(env.backends.clone(), &policy(), request, &options))).await;
    let exit = result.unwrap_or_else(|failure| {
        attempt.print(&failure.to_line());
        Exit::from_failure(failure.kind)
    });
    (exit, attempt)
}

/// Returns the cluster, the command, and whether a PDB allows no eviction.
fn generate(dice: &mut Dice) -> (TestEnv, String, bool) {
    let workers = dice.pick(&[0, 2, 2, 2, 3]);
    let mut scenario = format!("size = {{ control_planes = 1, workers = {workers} }}\n");
    for worker in 1..=workers {
        scenario += &format!("[[node]]\nname = 'worker-{worker}'\ncpu = '2500m'\n");
    }

    let mut has_tight_budget = false;
    let mut large = 0;
    for index in 0..3 + dice.up_to(6) {
        let fields = dice.pick(&WORKLOADS);
        // All pods fit while every node is in service.
        large += usize::from(fields.contains("cpu"));
        if fields.contains("cpu") && large > 3 * workers.max(1) {
            continue;
        }
        has_tight_budget |= fields.contains("budget");
        let namespace = dice.pick(&["shop", "shop", "tools"]);
        scenario += &format!(
            "[[workload]]\nnamespace = '{namespace}'\nname = 'app{index}'\ntolerate_control_plane = {}\n{fields}\n",
            workers == 0
        );
    }

    let line = match (workers, dice.up_to(4)) {
        (0, 0..=1) => "reboot cp-1".to_owned(),
        (0, _) | (_, 0) => format!("roll --all {ROLL_FLAGS}"),
        (_, 1) => format!("roll worker-1 worker-2 {ROLL_FLAGS}"),
        (_, 2) => "reboot worker-1".to_owned(),
        _ => "drain worker-2".to_owned(),
    };

    // The history would lack the confirmations of these commands.
    let mut env = TestEnv::new(&scenario);
    env.auditor = None;
    (env, line + " --yes", has_tight_budget)
}

/// Returns `None` if there was nothing to compare, and otherwise the violation, if any.
async fn compare(dice: &mut Dice) -> Option<Result<(), String>> {
    let (env, line, has_tight_budget) = generate(dice);
    tokio::time::sleep(Duration::from_mins(1)).await;
    let (exit, first) = attempt(&env, &line).await;
    if exit == Exit::Done || first.has_cordoned() {
        return None;
    }

    let advised = first.advised(&line);
    let (exit, second) = attempt(&env, &advised).await;
    let findings = second.findings.lock().clone();
    let text = second.text.lock().clone();
    let is_refused = exit != Exit::Done && !second.has_cordoned();
    if has_tight_budget && (findings.contains(&GateId::DrainBlocked) || is_refused && text.contains("PDB")) {
        return None;
    }

    let needs_more =
        exit != Exit::Done && findings.iter().any(|finding| matches!(finding, GateId::Scoped(_)));
    if is_refused || needs_more {
        return Some(Err(format!(
            "one-refusal: after `{line}`\n{}\n`{advised}` lacks something\n{text}",
            first.text.lock()
        )));
    }
    Some(Ok(()))
}

pub fn play(seed: u64) -> Option<Result<(), String>> {
    let compared = in_virtual_time(seed, || async { Box::pin(compare(&mut Dice::new(seed))).await });
    let compared = compared.unwrap_or_else(|_| panic!("seed {seed} has panicked"))?;
    Some(compared.map_err(|violation| format!("seed {seed}: {violation}")))
}
