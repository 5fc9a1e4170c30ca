//! The lines of a host's log reach the operator's terminal, and nothing that is stored or sent.

use super::{Ended, SMALL, Site};
use crate::headless::start_webhook_server;
use std::process::Command;

/// A part of what the simulated kubelet logs.
const LINE: &str = "failed to load kubelet config file";

fn broken_kubelet() -> Site {
    let fault = "host = { breaks_at_boot = { component = 'kubelet' } }";
    let site = Site::new(&format!("{SMALL}[[node]]\nname = 'worker-1'\n{fault}"));
    let config = site.original.replace("\npoll = ", "\nready = '5s'\npoll = ");
    site.replace_config(&format!("runner.wait = '1s'\n{config}"));
    site
}

/// Runs `command`, and asserts that neither the webhook nor a file has the line. The in-cluster copy and the
/// report derive from the journal.
fn run_without_leak(site: &Site, mut command: Command) -> Ended {
    let (webhook, messages) = start_webhook_server();
    let ended = Ended::of(command.env("PITSTOP_WEBHOOK", webhook));

    let posted: String = messages.try_iter().collect();
    assert!(posted.contains("did not become Ready") && !posted.contains(LINE), "{posted}");
    assert_eq!(Ended::of(Command::new("grep").args(["-rl", LINE]).arg(site.served.home())).stdout, "");
    ended
}

#[test]
fn only_the_operator_sees_the_lines() {
    for args in ["reboot worker-1 --yes", "roll worker-1 --yes -o json"] {
        let site = broken_kubelet();
        let ended = run_without_leak(&site, site.command(args));
        assert!(ended.code == 1 && ended.mentions(LINE), "{ended:?}");
    }
}

#[test]
fn log_of_a_job_names_only_the_component() {
    let site = broken_kubelet();
    let ended = run_without_leak(&site, site.runner("nightly", "runner reboot worker-1"));
    assert!(ended.mentions("kubelet fails to start") && !ended.mentions(LINE), "{ended:?}");
}
