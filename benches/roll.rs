//! Measures whether the cost of a node grows with its roll: CPU time, and bytes written to the cluster and to
//! the disk.
//!
//! ```text
//! cargo bench --bench roll                # rolls of 50 and 500 of 500 workers
//! cargo bench --bench roll -- 50/50       # a roll of 50 of 50 workers
//! ```
//!
//! A Job's runner drives each roll to its end in virtual time. The CPU time includes that of the simulator.

#![expect(clippy::expect_used, reason = "a benchmark fails by panicking")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use pitstop::domain::RunState;
use pitstop::engine::journal;
use pitstop_testkit::large_roll::{LargeRoll, completed};
use std::time::Duration;

const DEFAULT_ROLLS: [&str; 2] = ["50/500", "500/500"];
const MAX_UNAVAILABLE: usize = 10;
const TARGET_RATIO: f64 = 1.5;

/// The cost of one node.
struct Cost {
    cpu_ms: f64,
    copy_kb: f64,
    disk_kb: f64,
}

/// Returns how long this thread has been running. The runtime has no other.
fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    Duration::from_nanos(stat.split(' ').next().unwrap_or_default().parse().expect("nanoseconds"))
}

#[expect(clippy::cast_precision_loss, reason = "the numbers are far below 2^52")]
async fn measure(nodes: usize, workers: usize) -> Cost {
    let mut roll = LargeRoll::new(workers, MAX_UNAVAILABLE);
    roll.nodes = nodes;
    let before = cpu_time();
    let view = roll.run_pod(|_| false).await;
    let cpu = cpu_time().saturating_sub(before);
    assert_eq!(
        (view.state, completed(&view), roll.max_reboots()),
        (RunState::Done, nodes, 1),
        "{:?}",
        view.held
    );

    let journals = std::fs::read_dir(journal::directory(&roll.state_dir())).expect("the journals");
    let disk: u64 = journals.flatten().map(|entry| entry.metadata().expect("a file").len()).sum();
    let sizes = roll.sizes();
    let per_node = |total: f64| total / nodes as f64;
    let cost = Cost {
        cpu_ms: per_node(cpu.as_secs_f64() * 1000.0),
        copy_kb: per_node(sizes.iter().sum::<usize>() as f64 / 1000.0),
        disk_kb: per_node(disk as f64 / 1000.0),
    };

    println!(
        "{nodes} of {workers} workers, per node: {:.0}ms, {:.0} kB to the cluster in {:.1} writes of up to {} kB, {:.0} kB to the disk",
        cost.cpu_ms,
        cost.copy_kb,
        per_node(sizes.len() as f64),
        sizes.iter().max().unwrap_or(&0) / 1000,
        cost.disk_kb
    );
    cost
}

fn main() {
    let mut rolls: Vec<String> = std::env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    if rolls.is_empty() {
        rolls = DEFAULT_ROLLS.map(str::to_owned).into();
    }

    let run = |roll: &String| {
        let (nodes, workers) = roll.split_once('/').expect("NODES/WORKERS");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        let measured = measure(nodes.parse().expect("a number"), workers.parse().expect("a number"));
        runtime.expect("a runtime").block_on(Box::pin(measured))
    };
    let costs: Vec<Cost> = rolls.iter().map(run).collect();
    let [first, .., last] = &costs[..] else { return };

    for (name, ratio) in [
        ("CPU time", last.cpu_ms / first.cpu_ms),
        ("bytes to the cluster", last.copy_kb / first.copy_kb),
        ("bytes to the disk", last.disk_kb / first.disk_kb),
    ] {
        let result = if ratio <= TARGET_RATIO { "ok" } else { "MISSED" };
        println!("{name}: {ratio:.2} times that of the first roll  target {TARGET_RATIO}  {result}");
    }
}
