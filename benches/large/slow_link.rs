//! Measures `plan drain` and the console over a slow link, beside `kubectl` and a bare transfer of the pods.

use crate::link::Link;
use crate::{
    MEMORY_TARGET_MB, Measurement, NODE, child_pids, format_result, measure, memory_mb, pitstop_with,
    print_line, start_console, time_raw_download,
};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::Instant;

const LINK_MBIT: u32 = 50;
const ROUNDS: usize = 3;
/// The most that a plan may transfer, as a fraction of the uncompressed size.
const BYTES_TARGET: f64 = 0.2;
/// The longest that a plan may take, as a multiple of the bare transfer.
const PLAN_TARGET: f64 = 1.2;

/// The results of running each client once.
struct Round {
    transfer: Duration,
    kubectl: Duration,
    plan: Measurement,
    plan_megabytes: f64,
}

fn print_row(name: &str, megabytes: f64, result: &Measurement) {
    let Measurement { first_output, elapsed, peak_mb } = result;
    print_line(&format!(
        "link: {name:<31} {megabytes:>7.2} MB sent, first output {first_output:>8.2?}, done {elapsed:>8.2?}, peak {peak_mb} MB"
    ));
}

fn plan_drain(home: &Path, link: &Link) -> Measurement {
    measure(pitstop_with(home, &link.kubeconfig).args(["plan", "drain", NODE]))
}

fn run_round(home: &Path, runtime: &Runtime, link: &Link) -> Round {
    let transfer = runtime.block_on(time_raw_download(&link.kubeconfig));
    let name = "bare transfer of the pods";
    let megabytes = link.take_megabytes();
    print_line(&format!("link: {name:<31} {megabytes:>7.2} MB sent, done {transfer:.2?}"));

    let mut command = Command::new("kubectl");
    command.env("HOME", home).arg("--kubeconfig").arg(&link.kubeconfig);
    command.args([
        "drain",
        NODE,
        "--dry-run=server",
        "--ignore-daemonsets",
        "--delete-emptydir-data",
        "--timeout=1m",
    ]);

    let kubectl = measure(&mut command);
    print_row("kubectl drain --dry-run=server", link.take_megabytes(), &kubectl);

    let plan = plan_drain(home, link);
    let plan_megabytes = link.take_megabytes();
    print_row("pitstop plan drain", plan_megabytes, &plan);
    Round { transfer, kubectl: kubectl.elapsed, plan, plan_megabytes }
}

/// Prints the time until the console shows the nodes, and until it also shows their pod counts.
fn report_console(home: &Path, link: &Link) {
    let others = child_pids();
    let start = Instant::now();
    let terminal = start_console(home, &link.kubeconfig);
    terminal.wait_for_text("worker-1 ");
    let first_output = start.elapsed();
    terminal.wait_for_text("/110");
    let elapsed = start.elapsed();
    let pid = child_pids().into_iter().find(|pid| !others.contains(pid)).expect("the console");
    let result = Measurement { first_output, elapsed, peak_mb: memory_mb(pid, "VmHWM:") };
    print_row("console (nodes, then pods)", link.take_megabytes(), &result);
}

/// Runs the measurements, and compares the medians with their targets.
pub fn bench(home: &Path, runtime: &Runtime) {
    let kubeconfig = home.join("sim/kubeconfig");
    let unlimited = runtime.block_on(Link::start(&kubeconfig, None, Duration::ZERO));
    let result = plan_drain(home, &unlimited);
    let uncompressed = unlimited.take_megabytes();
    print_row("plan without gzip, unlimited", uncompressed, &result);
    print_line(&format!("link: limited to {LINK_MBIT} Mbit/s"));

    let link = runtime.block_on(Link::start(&kubeconfig, Some(LINK_MBIT), Duration::ZERO));
    let rounds: Vec<Round> = (0..ROUNDS).map(|_| run_round(home, runtime, &link)).collect();
    report_console(home, &link);

    let report = |name: &str, target: f64, ratio: &dyn Fn(&Round) -> f64| {
        let mut ratios: Vec<f64> = rounds.iter().map(ratio).collect();
        ratios.sort_by(f64::total_cmp);
        let min = ratios[0];
        let median = ratios[ROUNDS / 2];
        let max = ratios[ROUNDS - 1];
        let result = format_result(median <= target);
        print_line(&format!(
            "link: {name:<31} {median:>7.3} ({min:.3} to {max:.3})  target {target}  {result}"
        ));
    };

    report("bytes / bytes without gzip", BYTES_TARGET, &|round| round.plan_megabytes / uncompressed);
    report("first output / kubectl", 1.0, &|round| round.plan.first_output.div_duration_f64(round.kubectl));
    report("full plan / bare transfer", PLAN_TARGET, &|round| {
        round.plan.elapsed.div_duration_f64(round.transfer)
    });

    let peak = rounds.iter().map(|round| round.plan.peak_mb).max().unwrap_or_default();
    let name = "peak memory of the plan";
    let result = format_result(peak <= MEMORY_TARGET_MB);
    print_line(&format!("link: {name:<31} {peak:>7} MB  target {MEMORY_TARGET_MB} MB  {result}"));
}
