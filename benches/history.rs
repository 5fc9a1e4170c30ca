//! Measures what years of journals add to the CPU time and the memory of everyday commands. Runs on Linux.
//!
//! The history consists of hard links to the journal of one control-plane reboot, and one older interrupted
//! run. The console starts without its cache.

#![expect(
    clippy::expect_used,
    clippy::print_stdout,
    reason = "a benchmark prints its results and fails by panicking"
)]

use pitstop_testkit::served::ServedCluster;
use pitstop_testkit::terminal::Terminal;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const SIZES: [i64; 3] = [0, 2_200, 22_000];
const COMMANDS: [&str; 3] = ["plan drain worker-1", "reboot worker-1 --yes", "runs report"];

/// What a process has used so far.
#[derive(Clone, Copy, Default)]
struct Usage {
    cpu_seconds: f64,
    peak_mebibytes: f64,
    has_exited: bool,
}

impl Usage {
    fn update(&mut self, pid: u32) {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("a process");
        let fields: Vec<&str> = stat.split(' ').collect();
        self.has_exited = fields[2] == "Z";
        self.cpu_seconds =
            fields[13..15].iter().map(|ticks| ticks.parse::<f64>().expect("a number") / 100.0).sum();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
        if let Some(peak) = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1) {
            self.peak_mebibytes = peak.parse::<f64>().expect("a number") / 1024.0;
        }
    }
}

fn measure_command(served: &ServedCluster, args: &str) -> Usage {
    let mut child =
        served.command().args(args.split(' ')).stdout(Stdio::null()).spawn().expect("pitstop runs");
    let mut usage = Usage::default();
    while !usage.has_exited {
        std::thread::sleep(Duration::from_millis(1));
        usage.update(child.id());
    }
    assert!(child.wait().expect("a status").success(), "{args}");
    usage
}

fn measure_console(served: &ServedCluster, first_screen: &str) -> Usage {
    let [kubeconfig, config] =
        ["kubeconfig", "config.toml"].map(|name| served.sim_dir().join(name).display().to_string());
    let terminal =
        Terminal::start(served.home(), 160, 45, &["--kubeconfig", &kubeconfig, "--config", &config]);
    terminal.wait_for_text(first_screen);
    // Include what the console loads in the background.
    std::thread::sleep(Duration::from_secs(2));
    let mut usage = Usage::default();
    usage.update(terminal.process_id());
    usage
}

fn write_history(runs: &Path, journal: &Path, size: i64) {
    fs::remove_dir_all(runs).and_then(|()| fs::create_dir(runs)).expect("an empty directory");
    drop(fs::remove_file(runs.with_file_name("settled-runs.v1")));
    for hour in 0..size {
        let time = jiff::Timestamp::from_second(1_700_000_000 + hour * 3600).expect("a time");
        fs::hard_link(journal, runs.join(time.strftime("reboot-cp-2-%Y%m%dT%H%M%S-0000.jsonl").to_string()))
            .expect("a link");
    }
    if size > 0 {
        fs::copy("tests/released/killed-reboot.jsonl", runs.join("reboot-cp-1-20200101T000000-0000.jsonl"))
            .expect("a copy");
    }
}

fn main() {
    let served = ServedCluster::start("default");
    measure_command(&served, "reboot cp-2 --yes");

    let runs = served.home().join("state/pitstop/runs");
    let journal = served.home().join("journal");
    let written = fs::read_dir(&runs).expect("a directory").flatten().next().expect("a journal");
    fs::rename(written.path(), &journal).expect("a file");
    println!("| Reboots | Console | {} |", COMMANDS.join(" | "));

    for size in SIZES {
        write_history(&runs, &journal, size);
        let mut row = vec![measure_console(&served, if size > 0 { "nterrupted" } else { "worker-1" })];
        row.extend(COMMANDS.map(|args| measure_command(&served, args)));
        let cells: Vec<String> =
            row.iter().map(|it| format!("{:.2}s, {:.0} MiB", it.cpu_seconds, it.peak_mebibytes)).collect();
        println!("| {size} | {} |", cells.join(" | "));
    }
}
