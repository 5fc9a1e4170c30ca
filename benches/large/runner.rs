//! Measures the memory of a runner on the served cluster.

use super::{format_result, memory_mb, pitstop_with, print_line};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const MEMORY_TARGET_MB: u64 = 256;
/// The real time for which the runner's memory is observed.
const MEMORY_BUDGET: Duration = Duration::from_mins(5);
/// How many nodes are serviced at once while the memory is observed. This is the default of a roll.
const PARALLEL: usize = 1;

/// Rolls all workers until the first nodes have been drained or the time is up.
pub fn bench(home: &Path) {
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
    let start = Instant::now();
    let requested = AtomicUsize::new(0);

    let mut peak_mb = 0;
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
