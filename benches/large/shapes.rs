//! Measures the CPU time of each command on clusters of several shapes, beside `kubectl get pods -A`.

use super::{
    IDLE_PERIOD, NODE, child_pids, cpu_time, format_result, lacks_forecast, measure, memory_mb, pitstop_with,
    print_line, screen_text, serve, start_console, stat_time,
};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const SHAPES: &str = "plain busy large-apps stateful priorities volumes";
const SIZES: &str = "50 500 5000";
const PODS_PER_NODE: u32 = 30;
/// The ratios apply from this many nodes.
const RATED_NODES: u32 = 500;
const MEMORY_TARGET_MB: u64 = 250;
/// Each command, with the most CPU time that it may take, as a multiple of kubectl's.
const COMMANDS: [(&[&str], f64); 5] = [
    (&["nodes"], 1.0),
    (&["plan", "roll", "--all"], 2.0),
    (&["check"], 0.5),
    (&["plan", "drain", NODE], 0.5),
    (&["resolve", "shared/app-0", "--node", NODE], 0.5),
];

/// Returns a scenario with 30 pods for each of `nodes` workers.
fn scenario(shape: &str, nodes: u32) -> String {
    let budget = "budget = { max_unavailable = 1 }";
    let zones = "spread_over = 'topology.kubernetes.io/zone'";
    // Thirty pods of 260m fill a worker.
    let (replicas, fields) = match shape {
        "plain" => (10, format!("kind = 'Deployment', {budget}")),
        "busy" => (10, format!("kind = 'Deployment', cpu = '260m', spread = true, {zones}, {budget}")),
        "large-apps" => (nodes, format!("kind = 'Deployment', cpu = '200m', {budget}")),
        "stateful" => (3, format!("kind = 'StatefulSet', cpu = '200m', spread = true, {budget}")),
        "priorities" => (10, format!("kind = 'Deployment', cpu = '260m', {budget}")),
        "volumes" => (3, format!("kind = 'StatefulSet', claim = true, local = true, {budget}")),
        other => unreachable!("{other} is not one of: {SHAPES}"),
    };

    let workload = |app: u32| {
        let is_shared = app == 0 || (shape != "plain" && app.is_multiple_of(2));
        let namespace = if is_shared { "shared".to_owned() } else { format!("team-{}", app / 20) };
        let priority = match (shape, app % 3) {
            ("priorities", 1) => ", priority_class = 'system-cluster-critical'",
            ("priorities", 2) => ", priority_class = 'system-node-critical'",
            _ => "",
        };
        format!(
            "{{ namespace = '{namespace}', name = 'app-{app}', replicas = {replicas}, {fields}{priority} }},\n"
        )
    };
    let workloads: String = (0..nodes * PODS_PER_NODE / replicas).map(workload).collect();
    format!("size = {{ control_planes = 3, workers = {nodes}, zones = 3 }}\nworkload = [\n{workloads}]\n")
}

/// Runs a command to its end, and returns its CPU time and its peak memory.
fn run(command: &mut Command) -> (Duration, u64) {
    let of_children = || stat_time(std::process::id(), 13);
    let before = of_children();
    let peak_mb = measure(command).peak_mb;
    (of_children().saturating_sub(before), peak_mb)
}

fn first_line_of_watch(home: &Path) -> (Duration, u64) {
    let mut command = pitstop_with(home, &home.join("sim/kubeconfig"));
    let mut child =
        command.arg("watch").stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
    let mut output = BufReader::new(child.stdout.take().expect("its output"));
    output.read_line(&mut String::new()).expect("a line");
    let used = (cpu_time(child.id()), memory_mb(child.id(), "VmHWM:"));
    child.kill().and_then(|()| child.wait()).expect("its end");
    used
}

fn first_forecasts_of_console(home: &Path) -> (Duration, u64) {
    let others = child_pids();
    let mut terminal = start_console(home, &home.join("sim/kubeconfig"));
    terminal.wait_for_text("/110");
    while lacks_forecast(&screen_text(&terminal)) {
        std::thread::sleep(Duration::from_millis(10));
    }
    let pid = child_pids().into_iter().find(|pid| !others.contains(pid)).expect("the console");
    let used = (cpu_time(pid), memory_mb(pid, "VmHWM:"));
    terminal.send_keys("q");
    used
}

fn bench_shape(shape: &str, nodes: u32) {
    let home = tempfile::tempdir().expect("a directory");
    let (home, path) = (home.path(), home.path().join("shape.toml"));
    std::fs::write(&path, scenario(shape, nodes)).expect("a file");
    let _served = serve(home, &path.display().to_string());
    std::thread::sleep(IDLE_PERIOD / 10);

    let kubeconfig = home.join("sim/kubeconfig");
    let mut kubectl = Command::new("kubectl");
    kubectl.env("HOME", home).arg("--kubeconfig").arg(&kubeconfig).args(["get", "pods", "-A"]);
    let (peer, peer_mb) = run(&mut kubectl);
    print_line(&format!("{shape:<10} {nodes:>5} {:<18} {peer:>7.2?} {peer_mb:>4} MB", "kubectl get pods"));

    let report = |name: &str, (time, peak_mb): (Duration, u64), limit: f64| {
        let ratio = time.div_duration_f64(peer);
        let result = format_result((nodes < RATED_NODES || ratio <= limit) && peak_mb < MEMORY_TARGET_MB);
        print_line(&format!(
            "{shape:<10} {nodes:>5} {name:<18} {time:>7.2?} {peak_mb:>4} MB {ratio:>5.2}x  {result}"
        ));
    };
    for (args, limit) in COMMANDS {
        let name = if args[0] == "plan" { args[..2].join(" ") } else { args[0].to_owned() };
        report(&name, run(pitstop_with(home, &kubeconfig).args(args)), limit);
    }
    report("watch", first_line_of_watch(home), 0.5);
    report("console", first_forecasts_of_console(home), 0.5);
}

pub fn bench() {
    let list = |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    for shape in list("PITSTOP_BENCH_SHAPES", SHAPES).split(' ') {
        for nodes in list("PITSTOP_BENCH_SIZES", SIZES).split(' ') {
            bench_shape(shape, nodes.parse().expect("a number of nodes"));
        }
    }
}
