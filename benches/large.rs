//! Benchmarks `plan`, `check` and the console on a large cluster, compared with `kubectl` and with a client that only
//! downloads the same pods.
//!
//! ```text
//! cargo bench --bench large                                  # 1,000 nodes, 30,000 pods
//! cargo bench --bench large -- big:workers=5000,pods=150000
//! ```

#![expect(clippy::expect_used, reason = "a benchmark fails by panicking")]

#[expect(dead_code, reason = "shared with the tests, which need more of it")]
#[path = "../tests/support/terminal.rs"]
mod terminal;

use kube::config::{KubeConfigOptions, Kubeconfig};
use std::io::{BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use terminal::Terminal;
use tokio::time::Instant;

const USUAL: &str = "big:workers=1000,pods=30000";
/// How long the idle console is measured.
const IDLE: Duration = Duration::from_secs(20);
/// How many times the plan is measured, alternating with a raw download of the same data.
const TURNS: usize = 7;
/// The base interval for polling a process.
const GLANCE: Duration = Duration::from_millis(1);

/// The simulated cluster's process, which is killed on drop.
struct Served(Child);

impl Drop for Served {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn pitstop(home: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pitstop"));
    command.env("HOME", home).env("XDG_STATE_HOME", home.join("state")).stdin(Stdio::null());
    command
}

fn serve(home: &Path, scenario: &str) -> Served {
    let mut child = pitstop(home)
        .args(["sim", "--scenario", scenario, "--dir"])
        .arg(home.join("sim"))
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("a simulated cluster");
    let mut lines = BufReader::new(child.stdout.take().expect("its output")).lines();
    assert!(lines.any(|line| line.expect("a line").contains("Ctrl-C ends it")), "it did not start");
    Served(child)
}

/// Returns a memory field of `/proc/PID/status`, in MB.
fn megabytes(pid: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default();
    let figure = line.trim_matches(|ch: char| !ch.is_ascii_digit());
    figure.parse::<u64>().unwrap_or(0) / 1024
}

/// Returns the CPU time that a process has used so far.
fn busy(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let ticks = |at: usize| fields[at].parse::<u64>().expect("ticks");
    Duration::from_millis((ticks(11) + ticks(12)) * 10)
}

/// Runs a command and returns its duration and peak memory in MB.
fn measure(command: &mut Command) -> (Duration, u64) {
    let begun = Instant::now();
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    let mut most = 0;
    let end = loop {
        if let Some(end) = child.try_wait().expect("its end") {
            break end;
        }
        most = most.max(megabytes(child.id(), "VmHWM:"));
        // Polling more often would take CPU time from the two cores under measurement.
        std::thread::sleep(GLANCE * 10);
    };
    // Exit code 2 means that there are findings.
    assert!(matches!(end.code(), Some(0 | 2)), "{command:?}: {end}");
    (begun.elapsed(), most)
}

/// Returns the time needed to download all pages of pods in sequence without decoding them.
async fn transfer(kubeconfig: &Path) -> Duration {
    let known = Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(known, &KubeConfigOptions::default()).await;
    let client = kube::Client::try_from(config.expect("a cluster")).expect("a client");
    let (begun, mut next) = (Instant::now(), String::new());
    loop {
        let request = http::Request::get(format!("/api/v1/pods?limit=500{next}")).body(Vec::new());
        let page = client.request_text(request.expect("a request")).await.expect("a page");
        let (head, _) = page.split_once("\"items\"").expect("a list");
        let Some((_, token)) = head.split_once("\"continue\":\"") else { return begun.elapsed() };
        next = format!("&continue={}", token.split('"').next().unwrap_or_default());
    }
}

fn say(words: &str) {
    writeln!(std::io::stdout(), "{words}").expect("written");
}

/// Returns the PIDs of this process's children.
fn children() -> Vec<u32> {
    let tasks = std::fs::read_dir("/proc/self/task").expect("tasks").flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    lists
        .flat_map(|list| list.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

/// Returns the time from a key press to the first byte of output.
fn answer(terminal: &mut Terminal, key: &str) -> Duration {
    let before = terminal.bytes().len();
    let begun = Instant::now();
    terminal.keys(key);
    while terminal.bytes().len() == before && begun.elapsed() < IDLE {
        std::thread::sleep(GLANCE / 10);
    }
    begun.elapsed()
}

fn console(home: &Path) {
    let others = children();
    let file = |name: &str| home.join("sim").join(name).display().to_string();
    let (kubeconfig, config) = (file("kubeconfig"), file("config.toml"));
    let begun = Instant::now();
    let mut terminal = Terminal::start(home, 200, 60, &["--kubeconfig", &kubeconfig, "--config", &config]);
    terminal.see("worker-1 ");
    terminal.until("the pods are counted", |screen| !screen.contains("reading"));
    say(&format!("console: nodes shown after       {:>8.2?}", begun.elapsed()));
    let pid = children().into_iter().find(|pid| !others.contains(pid)).expect("the console");
    std::thread::sleep(IDLE / 2); // what is read at the start
    let before = busy(pid);
    std::thread::sleep(IDLE);
    let idle = busy(pid).saturating_sub(before).as_secs_f64() / IDLE.as_secs_f64() * 100.0;
    say(&format!("console: CPU when nothing happens {idle:>7.2} % of a core"));
    say(&format!("console: resident memory         {:>8} MB", megabytes(pid, "VmRSS:")));
    let mut times: Vec<Duration> = ["j", "k", "2", "1", "G", "g", "o", "o"]
        .iter()
        .cycle()
        .take(40)
        .map(|key| {
            std::thread::sleep(Duration::from_millis(50));
            answer(&mut terminal, key)
        })
        .collect();
    times.sort();
    say(&format!("console: a key                   {:>8.2?}, the slowest {:.2?}", times[20], times[39]));
    for key in ["D", "R"] {
        let took = answer(&mut terminal, key);
        say(&format!("console: the question after {key}    {took:>8.2?}"));
        terminal.keys("\u{1b}");
        std::thread::sleep(Duration::from_millis(500));
    }
    terminal.keys("qy");
}

fn main() {
    let scenario = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let scenario = scenario.unwrap_or_else(|| USUAL.to_owned());
    let home = tempfile::tempdir().expect("a directory");
    let begun = Instant::now();
    let _served = serve(home.path(), &scenario);
    say(&format!("{scenario}: ready after {:.1?}", begun.elapsed()));
    std::thread::sleep(IDLE / 2); // what it puts off until after its start
    let kubeconfig = home.path().join("sim/kubeconfig");
    let command = |words: &[&str]| {
        let mut command = pitstop(home.path());
        command.arg("--kubeconfig").arg(&kubeconfig).arg("--config").arg(home.path().join("sim/config.toml"));
        command.args(words);
        command
    };
    let told = |name: &str, mut command: Command| {
        let (took, most) = measure(&mut command);
        say(&format!("{name:<32} {took:>8.2?}, {most} MB"));
        took
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let turn = |_| {
        let bare = runtime.block_on(transfer(&kubeconfig));
        say(&format!("{:<32} {bare:>8.2?}", "the same pages, undecoded"));
        told("pitstop plan drain", command(&["plan", "drain", "worker-77"])).div_duration_f64(bare)
    };
    let mut times: Vec<f64> = (0..TURNS).map(turn).collect();
    times.sort_by(f64::total_cmp);
    let (least, median, most) = (times[0], times[TURNS / 2], times[TURNS - 1]);
    say(&format!("a plan takes {median:.2} times the transfer ({least:.2} to {most:.2})"));
    told("pitstop check", command(&["check"]));
    let mut kubectl = Command::new("kubectl");
    kubectl.arg("--kubeconfig").arg(&kubeconfig).args(["get", "pods", "-A", "-o", "name"]);
    told("kubectl get pods -A", kubectl);
    console(home.path());
}
