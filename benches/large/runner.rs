//! Measures what a roll in a Job costs: the in-cluster journal for 500 nodes, and the runner's memory on the served cluster.

use super::{format_result, memory_mb, pitstop_with, print_line};
use crate::large_roll::{LargeRoll, completed};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const WORKERS: usize = 500;
const COPY_LIMIT: usize = 700_000;
const MEMORY_TARGET_MB: u64 = 256;
/// The real time that each of the two pods gets. A pod that has used it up hands over early.
const POD_BUDGET: Duration = Duration::from_secs(40);
/// The real time for which the runner's memory is observed.
const MEMORY_BUDGET: Duration = Duration::from_mins(5);
/// How many nodes are serviced at once while the memory is observed. This is the default of a roll.
const PARALLEL: usize = 1;

pub fn bench(home: &Path) {
    bench_memory(home);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(Box::pin(bench_copy()));
}

async fn bench_copy() {
    let mut roll = LargeRoll::new(WORKERS, 10);
    let mut done = 0;
    for target in [WORKERS / 2, usize::MAX] {
        // The runtime's clock is virtual.
        let timer = std::thread::spawn(|| std::thread::sleep(POD_BUDGET));
        let view = roll.run_pod(|done| done >= target || timer.is_finished()).await;
        done = completed(&view);
        print_line(&format!("runner: pod ended {} with {done} of {WORKERS} nodes done", view.state.label()));
    }
    assert!(roll.max_reboots() <= 1, "a node rebooted twice");
    let sizes = roll.sizes();
    let (largest, total) = (sizes.iter().copied().max().unwrap_or_default(), sizes.iter().sum::<usize>());
    let (mean, per_node) = (total / sizes.len().max(1), total / done.max(1));
    let result = format_result(largest <= COPY_LIMIT);
    print_line(&format!(
        "runner: journal copy {} kB on average, at most {} kB  {result}",
        mean / 1000,
        largest / 1000
    ));
    print_line(&format!(
        "runner: {} writes and {} kB per node, which is {} bytes/s at 10m per node",
        sizes.len() / done.max(1),
        per_node / 1000,
        per_node / 600
    ));
}

/// Rolls all workers until the first nodes have been drained or the time is up.
fn bench_memory(home: &Path) {
    let mut command = pitstop_with(home, &home.join("sim/kubeconfig"));
    command.args(["runner", "roll", "-l", "!node-role.kubernetes.io/control-plane", "--no-canary"]);
    // Waiving the hosts' check saves 45s and changes nothing that is measured.
    command.args(["--max-unavailable", &PARALLEL.to_string(), "--accept", "upgrade-hosts=benchmark"]);
    for name in ["POD_NAME", "POD_NAMESPACE", "JOB_NAME", "JOB_UID"] {
        command.env(format!("PITSTOP_{name}"), "benchmark");
    }
    // As in the chart.
    command.env("MALLOC_ARENA_MAX", "1").env("MALLOC_MMAP_THRESHOLD_", "262144");
    command.env("PITSTOP_NODE_NAME", "cp-1").env("PITSTOP_TERMINATION_LOG", home.join("termination-log"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
    let output = BufReader::new(child.stdout.take().expect("its output"));
    let (start, requested, mut peak_mb) = (Instant::now(), AtomicUsize::new(0), 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in output.lines().map_while(Result::ok).filter(|line| line.contains("\"event\":\"asked\""))
            {
                requested.fetch_add(1, Ordering::Relaxed);
            }
        });
        while child.try_wait().expect("its state").is_none()
            && start.elapsed() < MEMORY_BUDGET
            && requested.load(Ordering::Relaxed) < PARALLEL
        {
            peak_mb = peak_mb.max(memory_mb(child.id(), "VmHWM:"));
            std::thread::sleep(Duration::from_millis(50));
        }
        // The process may have exited already.
        let _ = child.kill();
        let _ = child.wait();
    });
    let requested = requested.into_inner();
    let result = if requested < PARALLEL { "INCOMPLETE" } else { format_result(peak_mb <= MEMORY_TARGET_MB) };
    print_line(&format!(
        "runner: peak {peak_mb} MB after {:.0?} and {requested} reboot requests  target {MEMORY_TARGET_MB} MB  {result}",
        start.elapsed()
    ));
    if let Ok(ending) = std::fs::read_to_string(home.join("termination-log")) {
        print_line(&format!("runner: ended early: {ending}"));
    }
}
