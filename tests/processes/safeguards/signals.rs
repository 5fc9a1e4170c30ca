//! One request to stop lets a run clean up, also if it arrives as two signals.

use super::{SMALL, Site};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

#[test]
fn two_signals_at_once_let_the_run_record_its_end() {
    let site = Site::new(SMALL);
    site.configure("[cluster.pitstop-sim.around]\nbefore_node = ['sleep', '60']");
    let mut run =
        site.command("reboot worker-1 --yes -o json").stdout(Stdio::piped()).spawn().expect("pitstop runs");
    let mut lines = BufReader::new(run.stdout.take().expect("its output")).lines().map_while(Result::ok);
    assert!(lines.next().is_some());

    // A stopped process receives both signals before it can handle either.
    for signal in [Signal::STOP, Signal::TERM, Signal::INT, Signal::CONT] {
        kill_process(Pid::from_child(&run), signal).expect("a signal");
    }
    let events: Vec<serde_json::Value> = lines.flat_map(|line| serde_json::from_str(&line)).collect();

    assert!(!run.wait().expect("its end").success());
    assert!(events.iter().any(|event| event["event"] == "finished"), "{events:?}");
}
