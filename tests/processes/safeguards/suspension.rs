//! The time for which pitstop is suspended does not count toward a timeout.

use super::{SMALL, Site, WORKER, block_on};
use rustix::process::{Pid, Signal, kill_process};
use std::time::Duration;

#[test]
fn reboot_survives_a_suspension_beyond_its_timeouts() {
    let site = Site::new(&format!("{SMALL}[timings]\nboot = '100s'\n"));
    site.replace_config(&site.original.replace("\npoll = ", "\nback = '6s'\nready = '5s'\npoll = "));
    let child = site.start_reboot();

    for (seconds, signal) in [(1, Signal::STOP), (12, Signal::CONT)] {
        block_on(async { tokio::time::sleep(Duration::from_secs(seconds)).await });
        kill_process(Pid::from_child(&child), signal).expect("a signal");
    }

    let output = child.wait_with_output().expect("its output");
    assert!(output.status.success() && !site.node(WORKER).cordoned, "{output:?}");
}
