//! Measures commands and the console far from the API server, beside `kubectl`.

use crate::link::Link;
use crate::{ServedCluster, format_result, measure, pitstop_with, print_line, serve, start_console};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::Instant;

const ROUND_TRIP_MS: u64 = 200;
const LINK_MBIT: u32 = 50;
/// The first two workers also run cluster DNS, which leaves after the other pods.
const NODE: &str = "worker-3";
const PODS_PER_NODE: u32 = 30;

/// A command of both clients.
struct Case {
    pitstop: &'static [&'static str],
    kubectl: &'static [&'static str],
    /// The longest that pitstop may take on the small and on the large cluster, as a multiple of kubectl's time.
    targets: [f64; 2],
}

const CASES: [Case; 3] = [
    Case { pitstop: &["cordon", NODE, "--yes"], kubectl: &["cordon", NODE], targets: [1.5, 1.5] },
    Case {
        pitstop: &["plan", "drain", NODE],
        kubectl: &["drain", NODE, "--ignore-daemonsets", "--dry-run=server"],
        targets: [0.5, 1.0],
    },
    Case {
        pitstop: &["drain", NODE, "--yes"],
        kubectl: &["drain", NODE, "--ignore-daemonsets"],
        targets: [0.5, 1.0],
    },
];

/// Returns a scenario with 30 pods on each of `workers`, and one empty worker. Each pod has two spare replicas.
fn scenario(workers: u32) -> String {
    let workload = |app: u32| {
        let names = format!("namespace = 'team-{}', name = 'app-{app}'", app % (workers + 2));
        format!("{{ kind = 'Deployment', {names}, replicas = 3, spread = true, port = 80 }},\n")
    };
    let workloads: String = (0..workers * PODS_PER_NODE / 3).map(workload).collect();
    let empty = workers + 1;
    format!(
        "size = {{ control_planes = 1, workers = {empty} }}\ntimings = {{ pod_stop = '1ms' }}\n\
         node = [{{ name = 'worker-{empty}', cordoned = true }}]\n\
         event = [{{ at = '1ms', action = {{ do = 'uncordon', node = 'worker-{empty}' }} }}]\n\
         workload = [\n{workloads}]\n"
    )
}

/// A fresh cluster behind the link.
struct FarCluster {
    link: Link,
    _served: ServedCluster,
    home: tempfile::TempDir,
}

impl FarCluster {
    fn start(runtime: &Runtime, workers: u32) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("far.toml");
        std::fs::write(&path, scenario(workers)).expect("a file");
        let served = serve(home.path(), &path.display().to_string());

        let setting = std::env::var("PITSTOP_BENCH_ROUND_TRIP").ok();
        let round_trip = setting.map_or(ROUND_TRIP_MS, |text| text.parse().expect("milliseconds"));
        let kubeconfig = home.path().join("sim/kubeconfig");
        let link =
            runtime.block_on(Link::start(&kubeconfig, Some(LINK_MBIT), Duration::from_millis(round_trip)));
        let cluster = Self { link, _served: served, home };

        // Someone who uses kubectl has its cache of the API's resources.
        measure(cluster.kubectl(&cluster.link.kubeconfig).args(["get", "node", NODE]));
        std::thread::sleep(Duration::from_secs(2));
        cluster.link.take_megabytes();
        cluster
    }

    fn kubectl(&self, kubeconfig: &Path) -> Command {
        let mut command = Command::new("kubectl");
        command.env("HOME", self.home.path()).arg("--kubeconfig").arg(kubeconfig);
        command
    }

    fn pitstop(&self) -> Command {
        pitstop_with(self.home.path(), &self.link.kubeconfig)
    }

    fn count_requests(&self) -> u64 {
        let mut command = self.kubectl(&self.home.path().join("sim/kubeconfig"));
        let output = command.args(["get", "--raw", "/sim/requests"]).output().expect("kubectl");
        let rows: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).expect("the counts");
        rows.iter().filter_map(|row| row["count"].as_u64()).sum()
    }

    /// Runs `command`, and returns its time and a description.
    fn time(&self, command: &mut Command) -> (Duration, String) {
        let before = self.count_requests();
        let elapsed = measure(command).elapsed;
        let requests = self.count_requests() - before;
        (elapsed, format!("{elapsed:>7.2?} {requests:>4} requests {:>5.2} MB", self.link.take_megabytes()))
    }

    fn report_console(&self, pods: u32) {
        let start = Instant::now();
        let mut terminal = start_console(self.home.path(), &self.link.kubeconfig);
        terminal.wait_for_text("worker-1 ");
        let nodes = start.elapsed();
        terminal.wait_for_text("/110");
        let counts = start.elapsed();

        terminal.send_keys("jjjD");
        let pressed = Instant::now();
        terminal.wait_for_text("Esc ");
        let opened = pressed.elapsed();
        terminal.wait_for_text(&format!("{PODS_PER_NODE} pods"));
        print_line(&format!(
            "{pods:>6} console: nodes {nodes:.2?}, pods {counts:.2?}; dialog {opened:.2?}, its plan {:.2?}",
            pressed.elapsed()
        ));
    }
}

pub fn bench() {
    let runtime = Runtime::new().expect("a runtime");
    for (size, workers) in [3, 500].into_iter().enumerate() {
        let pods = workers * PODS_PER_NODE;
        for case in &CASES {
            let cluster = FarCluster::start(&runtime, workers);
            let (peer, peer_text) =
                cluster.time(cluster.kubectl(&cluster.link.kubeconfig).args(case.kubectl));
            drop(cluster);
            let cluster = FarCluster::start(&runtime, workers);
            let (elapsed, text) = cluster.time(cluster.pitstop().args(case.pitstop));

            let ratio = elapsed.div_duration_f64(peer);
            let result = format_result(ratio <= case.targets[size]);
            let name = case.pitstop[0];
            print_line(&format!("{pods:>6} {name:<7} {text} | kubectl {peer_text} | {ratio:.2}x  {result}"));
        }

        let cluster = FarCluster::start(&runtime, workers);
        cluster.report_console(pods);
        cluster.link.take_megabytes();
        let (_, text) = cluster.time(cluster.pitstop().args(["reboot", NODE, "--yes"]));
        print_line(&format!("{pods:>6} {:<7} {text}", "reboot"));
    }
}
