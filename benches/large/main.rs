//! Benchmarks `plan`, `check` and the console on a large cluster, compared with `kubectl` and with a client
//! that only downloads the same pods.
//!
//! ```text
//! cargo bench --bench large                                  # 5,000 nodes, 150,000 pods
//! cargo bench --bench large -- console                       # only the console, with its targets
//! cargo bench --bench large -- outage                        # only the console, with one zone of three down
//! cargo bench --bench large -- latency                       # only with 200ms to the API server
//! cargo bench --bench large -- link loopback                 # only over 50 Mbit/s, and without a limit
//! cargo bench --bench large -- runner                        # only a roll in a Job
//! cargo bench --bench large -- shapes                        # only the CPU time on six shapes of three sizes
//! cargo bench --bench large -- update                        # only the console during another tool's update
//! cargo bench --bench large -- big:workers=1000,pods=30000
//! ```
//!
//! | Variable | Overrides |
//! | --- | --- |
//! | `PITSTOP_BENCH_SCENARIO` | The default scenario |
//! | `PITSTOP_BENCH_SHAPES`, `PITSTOP_BENCH_SIZES` | The shapes and their numbers of nodes, separated by spaces |
//! | `PITSTOP_BENCH_ROUND_TRIP` | The milliseconds to the API server and back |
//! | `PITSTOP_BENCH_BINARY` | The pitstop binary to measure |
//! | `PITSTOP_BENCH_SIMULATOR` | The binary that serves the cluster, which defaults to the measured one |

#![expect(clippy::expect_used, reason = "a benchmark fails by panicking")]

mod latency;
mod link;
mod runner;
mod shapes;
mod slow_link;

use kube::config::{KubeConfigOptions, Kubeconfig};
use pitstop_testkit::terminal::Terminal;
use std::io::{BufRead, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::Instant;

const DEFAULT_SCENARIO: &str = "big:workers=5000,pods=150000,zones=3";
const SECTIONS: [&str; 8] =
    ["console", "latency", "link", "loopback", "outage", "runner", "shapes", "update"];
/// The node whose drain is planned.
const NODE: &str = "worker-2";
const KEY_TARGET: Duration = Duration::from_millis(16);
const DIALOG_TARGET: Duration = Duration::from_millis(100);
const FORECAST_TARGET: Duration = Duration::from_secs(2);
const MEMORY_TARGET_MB: u64 = 210;
/// How long the idle console is measured.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
/// How many times the plan is measured, alternating with a raw download of the same data.
const ROUNDS: usize = 7;
/// The base interval for polling a process.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The simulated cluster's process, which is killed on drop.
struct ServedCluster(Child);

impl Drop for ServedCluster {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn binary() -> PathBuf {
    std::env::var_os("PITSTOP_BENCH_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_pitstop").into()).into()
}

fn pitstop(program: &Path, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env("HOME", home).env("XDG_STATE_HOME", home.join("state")).stdin(Stdio::null());
    command
}

/// Returns a command that connects with `kubeconfig`.
fn pitstop_with(home: &Path, kubeconfig: &Path) -> Command {
    let mut command = pitstop(&binary(), home);
    command.arg("--kubeconfig").arg(kubeconfig).arg("--config").arg(home.join("sim/config.toml"));
    command
}

fn start_console(home: &Path, kubeconfig: &Path) -> Terminal {
    let [kubeconfig, config] =
        [kubeconfig, &home.join("sim/config.toml")].map(|path| path.display().to_string());
    Terminal::start_program(
        &binary(),
        home,
        200,
        60,
        &["--kubeconfig", &kubeconfig, "--config", &config],
        &[],
    )
}

fn serve(home: &Path, scenario: &str) -> ServedCluster {
    let program = std::env::var_os("PITSTOP_BENCH_SIMULATOR").map_or_else(binary, PathBuf::from);
    let mut child = pitstop(&program, home)
        .args(["sim", "--scenario", scenario, "--dir"])
        .arg(home.join("sim"))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("a simulated cluster");

    let mut lines = BufReader::new(child.stdout.take().expect("its output")).lines();
    assert!(
        lines.any(|line| line.expect("a line").contains("press Ctrl-C to stop")),
        "the simulator failed to start"
    );
    ServedCluster(child)
}

/// Returns a memory field of `/proc/PID/status`, in MB.
fn memory_mb(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
    let digits = line.trim_matches(|ch: char| !ch.is_ascii_digit());
    digits.parse::<u64>().unwrap_or(0) / 1024
}

/// Returns the CPU time that a process has used so far.
fn cpu_time(pid: u32) -> Duration {
    stat_time(pid, 11)
}

/// Returns the sum of the user time at `index` among the fields of `/proc/PID/stat` and of the system time after it.
fn stat_time(pid: u32, index: usize) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let ticks = |index: usize| fields[index].parse::<u64>().expect("ticks");
    Duration::from_millis((ticks(index) + ticks(index + 1)) * 10)
}

struct Measurement {
    /// The time until the first byte on stdout.
    first_output: Duration,
    elapsed: Duration,
    peak_mb: u64,
}

/// Runs a command to its end.
fn measure(command: &mut Command) -> Measurement {
    let start = Instant::now();
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
    let mut stdout = BufReader::new(child.stdout.take().expect("its output"));
    let reader = std::thread::spawn(move || {
        stdout.fill_buf().expect("readable");
        let first_output = start.elapsed();
        std::io::copy(&mut stdout, &mut std::io::sink()).expect("readable");
        first_output
    });

    let mut peak_mb = 0;
    let status = loop {
        if let Some(status) = child.try_wait().expect("its end") {
            break status;
        }
        peak_mb = peak_mb.max(memory_mb(child.id(), "VmHWM:"));
        // Polling more often would take CPU time from the two cores under measurement.
        std::thread::sleep(POLL_INTERVAL * 10);
    };

    // Exit code 2 means that there are findings.
    assert!(matches!(status.code(), Some(0 | 2)), "{command:?}: {status}");
    Measurement { elapsed: start.elapsed(), first_output: reader.join().expect("the reader"), peak_mb }
}

/// Returns the time needed to download all pages of pods in sequence with gzip, decoding only their continue
/// tokens.
async fn time_raw_download(kubeconfig: &Path) -> Duration {
    let file = Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
    let client = kube::Client::try_from(config.expect("a cluster")).expect("a client");
    let start = Instant::now();
    let mut next = String::new();
    loop {
        let request = http::Request::get(format!("/api/v1/pods?limit=500{next}"));
        let request = request.header("accept-encoding", "gzip").body(kube::client::Body::empty());
        let (parts, body) = client.send(request.expect("a request")).await.expect("a page").into_parts();
        let page = body.collect_bytes().await.expect("a body");

        let mut head = Vec::new();
        let read = if parts.headers.contains_key("content-encoding") {
            flate2::bufread::GzDecoder::new(&page[..]).take(2048).read_to_end(&mut head)
        } else {
            page.as_ref().take(2048).read_to_end(&mut head)
        };
        read.expect("the start of the page");

        let head = String::from_utf8_lossy(&head);
        let (head, _) = head.split_once("\"items\"").expect("a list");
        let Some((_, token)) = head.split_once("\"continue\":\"") else { return start.elapsed() };
        next = format!("&continue={}", token.split('"').next().unwrap_or_default());
    }
}

fn print_line(text: &str) {
    writeln!(std::io::stdout(), "{text}").expect("written");
}

/// Returns the PIDs of this process's children.
fn child_pids() -> Vec<u32> {
    let tasks = std::fs::read_dir("/proc/self/task").expect("tasks").flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    lists
        .flat_map(|list| list.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

fn screen_text(terminal: &Terminal) -> String {
    let text = std::cell::OnceCell::new();
    terminal.wait_until("the screen is read", |screen| text.get_or_init(|| screen.to_owned()) == screen);
    text.into_inner().unwrap_or_default()
}

fn format_result(is_met: bool) -> &'static str {
    if is_met { "ok" } else { "MISSED" }
}

/// Returns how long the main thread of a process has been running so far.
fn main_thread_time(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/schedstat")).expect("it runs");
    Duration::from_nanos(stat.split(' ').next().unwrap_or_default().parse().expect("nanoseconds"))
}

/// Presses each key and prints the time until the screen changed. The target applies to the 95th percentile.
///
/// Also prints the most CPU time that a key took, which does not include waiting for a core.
fn report_keys(terminal: &mut Terminal, pid: u32, name: &str, keys: &str) {
    let press = |key: char| {
        // Stay below the frame rate limit, as a person does.
        std::thread::sleep(Duration::from_millis(50));
        let before = screen_text(terminal);
        let cpu = main_thread_time(pid);
        let start = Instant::now();
        terminal.send_keys(&key.to_string());
        terminal.wait_until("the key changes the screen", |screen| screen != before);
        (start.elapsed(), main_thread_time(pid).saturating_sub(cpu))
    };

    let (mut times, cpu): (Vec<Duration>, Vec<Duration>) = keys.chars().map(press).unzip();
    let cpu = cpu.into_iter().max().unwrap_or_default();
    times.sort();

    let [median, p95, max] = [50, 95, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    let result = format_result(p95 <= KEY_TARGET);
    print_line(&format!(
        "console: {name:<23} {median:>8.2?}, 95% {p95:.2?}, max {max:.2?}, max CPU {cpu:.2?}  target {KEY_TARGET:?}  {result}"
    ));
}

/// Prints the longest of five waits for the dialog that `key` opens. Only dialogs mention Esc.
fn report_dialog(terminal: &mut Terminal, name: &str, key: &str) {
    let open = |_| {
        let start = Instant::now();
        terminal.send_keys(key);
        terminal.wait_for_text("Esc ");
        let elapsed = start.elapsed();
        // Let the dialog's background work run, so that its memory counts.
        std::thread::sleep(Duration::from_secs(2));
        terminal.send_keys("\u{1b}");
        terminal.wait_until_gone("Esc ");
        std::thread::sleep(Duration::from_millis(200));
        elapsed
    };

    let max = (0..5).map(open).max().unwrap_or_default();
    let result = format_result(max <= DIALOG_TARGET);
    print_line(&format!("console: {name:<23} {max:>8.2?}  target {DIALOG_TARGET:?}  {result}"));
}

fn report_memory(pid: u32, name: &str) {
    let resident = memory_mb(pid, "VmRSS:");
    let peak = memory_mb(pid, "VmHWM:");
    let result = format_result(resident <= MEMORY_TARGET_MB);
    print_line(&format!(
        "console: {name:<23} {resident:>5} MB, peak {peak} MB  target {MEMORY_TARGET_MB} MB  {result}"
    ));
}

/// Keeps the simulator from preempting the console, which a real API server does not do either.
fn lower_priority(pid: u32) {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("threads").flatten();
    let mut renice = Command::new("renice");
    renice.args(["-n", "19", "-p"]).args(threads.map(|thread| thread.file_name()));
    renice.output().expect("renice");
}

/// Returns whether a node on the screen has no forecast yet.
fn lacks_forecast(screen: &str) -> bool {
    let column = screen.lines().find_map(|line| Some(line[..line.find("IF DRAINED")?].chars().count()));
    let Some(column) = column else { return false };
    screen.lines().any(|line| line.contains("/110") && line.chars().nth(column) == Some('?'))
}

fn bench_console(home: &Path) {
    let others = child_pids();
    let start = Instant::now();
    let mut terminal = start_console(home, &home.join("sim/kubeconfig"));
    terminal.wait_for_text("worker-1 ");
    terminal.wait_for_text("/110");
    let pods_loaded = Instant::now();
    while lacks_forecast(&screen_text(&terminal)) {
        std::thread::sleep(10 * POLL_INTERVAL);
    }
    let forecast_time = pods_loaded.elapsed();

    terminal.wait_for_text("CPU USE");
    print_line(&format!("console: nodes shown after       {:>8.2?}", start.elapsed()));
    print_line(&format!(
        "console: forecasts after the pods {forecast_time:>7.2?}  {}",
        format_result(forecast_time <= FORECAST_TARGET)
    ));

    let pid = child_pids().into_iter().find(|pid| !others.contains(pid)).expect("the console");
    std::thread::sleep(IDLE_PERIOD / 2); // what is read at the start
    let before = cpu_time(pid);
    std::thread::sleep(IDLE_PERIOD);

    let idle = cpu_time(pid).saturating_sub(before).as_secs_f64() / IDLE_PERIOD.as_secs_f64() * 100.0;
    print_line(&format!("console: CPU when nothing happens {idle:>7.2} % of a core"));
    report_memory(pid, "resident, idle");
    report_keys(&mut terminal, pid, "move", &"jjkGkg".repeat(7));
    report_keys(&mut terminal, pid, "sort by each column", &"s".repeat(22));
    terminal.send_keys(":sort cpu\r");
    report_keys(&mut terminal, pid, "move, sorted by CPU", &"Gkkg".repeat(10));

    let selector = "/topology.kubernetes.io/zone!=zone-c,!node-role.kubernetes.io/control-plane\r";
    report_keys(&mut terminal, pid, "type a label selector", selector);
    terminal.send_keys("g");
    report_keys(&mut terminal, pid, "move, with a selector", &"Gkkg".repeat(10));

    for (name, key) in [("drain dialog", "D"), ("reboot dialog", "R"), ("describe", "d"), ("YAML", "y")] {
        report_dialog(&mut terminal, name, key);
    }
    report_memory(pid, "resident, after dialogs");
    terminal.send_keys(":check\r");
    terminal.wait_for_text("Checks: ");
    report_memory(pid, "resident, after :check");
    terminal.send_keys("qq");
}

/// Measures the console while a third of 5,000 workers are down.
fn bench_outage() {
    let home = tempfile::tempdir().expect("a directory");
    let mut scenario = "[size]\ncontrol_planes = 3\nworkers = 5000\npods = 150000\nzones = 3\n".to_owned();
    for number in (3..=5000).step_by(3) {
        scenario +=
            &format!("[[event]]\nat = '1s'\naction = {{ do = 'machine-off', node = 'worker-{number}' }}\n");
    }
    let path = home.path().join("outage.toml");
    std::fs::write(&path, scenario).expect("a file");
    let served = serve(home.path(), &path.display().to_string());
    // The nodes are reported as down after their grace period, and their pods are evicted five minutes later.
    std::thread::sleep(IDLE_PERIOD * 5);
    lower_priority(served.0.id());

    let others = child_pids();
    let mut terminal = start_console(home.path(), &home.path().join("sim/kubeconfig"));
    terminal.wait_for_text("/110");
    terminal.wait_for_text("all of zone-c");
    let pid = child_pids().into_iter().find(|pid| !others.contains(pid)).expect("the console");
    std::thread::sleep(IDLE_PERIOD);

    report_keys(&mut terminal, pid, "outage: move", &"jjkGkg".repeat(7));
    report_dialog(&mut terminal, "outage: problems", "!");
    report_memory(pid, "outage: resident");
    terminal.send_keys("q");
}

/// Measures the console while someone upgrades the workers of a cluster of 5,000 nodes.
fn bench_update() {
    let home = tempfile::tempdir().expect("a directory");
    let workers: Vec<String> = (1..=100).map(|number| format!("worker-{number}")).collect();
    let scenario = format!(
        "[size]\ncontrol_planes = 3\nworkers = 5000\npods = 150000\nzones = 3\n\
         [[actor]]\nkind = 'hand'\nat = '1s'\npause = '1s'\nversion = 'v1.35.1'\nnodes = {workers:?}\n"
    );

    let path = home.path().join("update.toml");
    std::fs::write(&path, scenario).expect("a file");
    let served = serve(home.path(), &path.display().to_string());
    lower_priority(served.0.id());

    let others = child_pids();
    let mut terminal = start_console(home.path(), &home.path().join("sim/kubeconfig"));
    terminal.wait_for_text("/110");
    let pid = child_pids().into_iter().find(|pid| !others.contains(pid)).expect("the console");
    terminal.send_keys("6");

    while !screen_text(&terminal).contains("per cell") {
        std::thread::sleep(Duration::from_secs(1));
    }
    std::thread::sleep(IDLE_PERIOD);
    report_keys(&mut terminal, pid, "update: open the chart", &"16".repeat(20));
    report_keys(&mut terminal, pid, "update: move in table", &"jjkGkg".repeat(7));
    report_memory(pid, "update: resident");
    terminal.send_keys("q");
}

fn main() {
    let arguments = std::env::args().skip(1).filter(|argument| !argument.starts_with('-'));
    let (sections, scenarios): (Vec<String>, Vec<String>) =
        arguments.partition(|argument| SECTIONS.contains(&argument.as_str()));
    let is_selected = |name: &str| sections.is_empty() || sections.iter().any(|section| section == name);
    if is_selected("update") {
        bench_update();
    }

    if is_selected("shapes") {
        shapes::bench();
    }
    if is_selected("latency") {
        latency::bench();
    }
    if is_selected("outage") {
        bench_outage();
    }
    if !["console", "link", "loopback", "runner"].into_iter().any(is_selected) {
        return;
    }

    let scenario = scenarios.into_iter().next().or_else(|| std::env::var("PITSTOP_BENCH_SCENARIO").ok());
    let scenario = scenario.unwrap_or_else(|| DEFAULT_SCENARIO.to_owned());
    let home = tempfile::tempdir().expect("a directory");
    let start = Instant::now();
    let served = serve(home.path(), &scenario);
    print_line(&format!("{scenario}: ready after {:.1?}", start.elapsed()));
    std::thread::sleep(IDLE_PERIOD / 2); // what it puts off until after its start

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    if is_selected("link") {
        slow_link::bench(home.path(), &runtime);
    }
    if is_selected("loopback") {
        bench_loopback(home.path(), &runtime);
    }

    // This section changes the cluster, so it comes last.
    if is_selected("console") {
        lower_priority(served.0.id());
        bench_console(home.path());
    }
    if is_selected("runner") {
        runner::bench(home.path());
    }
}

fn bench_loopback(home: &Path, runtime: &tokio::runtime::Runtime) {
    let kubeconfig = home.join("sim/kubeconfig");
    let command = |args: &[&str]| {
        let mut command = pitstop_with(home, &kubeconfig);
        command.args(args);
        command
    };
    let run_and_print = |name: &str, mut command: Command| {
        let Measurement { elapsed, peak_mb, .. } = measure(&mut command);
        print_line(&format!("{name:<32} {elapsed:>8.2?}, {peak_mb} MB"));
        elapsed
    };

    let run_round = |_| {
        let baseline = runtime.block_on(time_raw_download(&kubeconfig));
        print_line(&format!("{:<32} {baseline:>8.2?}", "the same pages, undecoded"));
        run_and_print("pitstop plan drain", command(&["plan", "drain", NODE])).div_duration_f64(baseline)
    };
    let mut times: Vec<f64> = (0..ROUNDS).map(run_round).collect();
    times.sort_by(f64::total_cmp);

    let min = times[0];
    let median = times[ROUNDS / 2];
    let max = times[ROUNDS - 1];
    print_line(&format!("a plan takes {median:.2} times the transfer ({min:.2} to {max:.2})"));
    run_and_print("pitstop check", command(&["check"]));

    let mut kubectl = Command::new("kubectl");
    kubectl.arg("--kubeconfig").arg(&kubeconfig).args(["get", "pods", "-A", "-o", "name"]);
    run_and_print("kubectl get pods -A", kubectl);
}
