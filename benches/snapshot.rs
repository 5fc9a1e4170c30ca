//! Benchmarks a 200 MB snapshot against `etcdctl snapshot save` on the same member, in alternating runs. Run
//! with `cargo bench --bench snapshot`.
//!
//! pitstop's time includes reading the file back from disk and verifying it, which `etcdctl` does not do.

#![expect(clippy::expect_used, reason = "a benchmark fails by panicking")]

use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::etcd::{EtcdCluster, healthy_count};
use pitstop_testkit::permits;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const MEGABYTES: usize = 200;
const ROUNDS: usize = 7;

fn median(times: &mut [Duration]) -> Duration {
    times.sort();
    times[times.len() / 2]
}

#[tokio::main]
async fn main() {
    let members = EtcdCluster::start(1).await;
    members.fill(MEGABYTES);
    let etcd = members.etcd();
    members.wait_until(&etcd, |view| healthy_count(view) == 1).await;

    let permit = permits::permit(Kind::Snapshot, &[]);
    let mut pitstop = Vec::new();
    let mut etcdctl = Vec::new();
    for round in 0..ROUNDS {
        let dir = members.path(&format!("ours-{round}"));
        let start = Instant::now();
        let cancel = CancellationToken::new();
        let file = etcd.snapshot(None, &dir, |_, _| {}, &cancel, &permit).await.expect("snapshot");
        pitstop.push(start.elapsed());
        let path = members.path(&format!("theirs-{round}.db"));
        let start = Instant::now();
        members.etcdctl(0, &["snapshot", "save", &path.display().to_string()]);
        etcdctl.push(start.elapsed());
        std::fs::remove_file(file.path).expect("removed");
        std::fs::remove_file(path).expect("removed");
    }

    let pitstop = median(&mut pitstop);
    let etcdctl = median(&mut etcdctl);
    let ratio = pitstop.as_secs_f64() / etcdctl.as_secs_f64();
    let mut out = std::io::stdout().lock();
    writeln!(out, "snapshot of {MEGABYTES} MiB, median of {ROUNDS} in turns").expect("written");
    writeln!(out, "  pitstop (read back and verified)  {:>7.3} s", pitstop.as_secs_f64()).expect("written");
    writeln!(out, "  etcdctl snapshot save             {:>7.3} s", etcdctl.as_secs_f64()).expect("written");
    writeln!(out, "  ratio                             {ratio:>7.2}").expect("written");
}
