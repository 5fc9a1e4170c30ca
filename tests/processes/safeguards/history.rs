//! A command reads only the journals that it needs, and an old interrupted run is still found.

use super::{SMALL, Site};
use pitstop::engine::journal::{History, directory};
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

#[test]
fn old_journals_are_not_read_but_an_interrupted_run_is_found() {
    let site = Site::new(SMALL);
    assert_eq!(site.run("cordon worker-3 --yes").code, 0);
    let state = site.served.home().join("state/pitstop");
    let runs = directory(&state);
    let done = fs::read_dir(&runs).expect("a directory").flatten().next().expect("a journal").path();
    for number in 0..1100 {
        fs::copy(&done, runs.join(format!("cordon-worker-3-20250101T000000-{number:04}.jsonl")))
            .expect("a copy");
    }
    fs::copy("tests/released/killed-reboot.jsonl", runs.join("reboot-cp-1-20200101T000000-0000.jsonl"))
        .expect("a copy");
    for cache in [None, None, Some("damaged")] {
        cache.inspect(|text| fs::write(state.join("settled-runs.v1"), text).expect("a file"));
        assert_eq!(History::open(&state).unsettled().len(), 1);
    }

    // Whoever opens this journal waits forever.
    assert!(
        Command::new("mkfifo")
            .arg(runs.join("reboot-cp-1-20210101T000000-0000.jsonl"))
            .status()
            .expect("mkfifo")
            .success()
    );
    for args in ["plan drain worker-1", "reboot worker-1 --yes", "runs report"] {
        assert_succeeds_in_time(&site, args);
    }
}

fn assert_succeeds_in_time(site: &Site, args: &str) {
    let mut run = site.command(args).stdout(Stdio::null()).spawn().expect("pitstop runs");
    for _ in 0..1200 {
        if run.try_wait().expect("a status").is_none() {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    run.kill().expect("a process");
    assert!(run.wait().expect("a status").success(), "{args}");
}

/// Reboots a node, and adds 55 older copies of that journal. Returns the directory of the journals.
fn fill_history(site: &Site) -> std::path::PathBuf {
    assert_eq!(site.run("reboot worker-1 --yes").code, 0);
    let runs = directory(&site.served.home().join("state/pitstop"));
    let done = fs::read_dir(&runs).expect("a directory").flatten().next().expect("a journal").path();
    for number in 0..55 {
        fs::copy(&done, runs.join(format!("reboot-worker-1-20250101T000000-{number:04}.jsonl")))
            .expect("a copy");
    }
    runs
}

#[test]
fn list_is_limited_but_has_every_unfinished_run() {
    let site = Site::new(SMALL);
    let killed = fs::read_to_string("tests/released/killed-reboot.jsonl").expect("a journal");
    let header: serde_json::Value =
        serde_json::from_str(killed.lines().next().expect("a line")).expect("JSON");
    let id = "reboot-cp-1-20200101T000000-0000";
    let killed = killed.replace(header["run"].as_str().expect("an ID"), id).replacen(
        &header["at"].to_string(),
        "1577836800000",
        1,
    );
    fs::write(fill_history(&site).join(format!("{id}.jsonl")), killed).expect("a file");

    for (args, expected) in [
        ("runs list", 50),
        ("runs list --limit 0", 56),
        ("runs list -o json", 56),
        ("runs list -o json --limit 3", 3),
    ] {
        let listed = site.run(args).stdout;
        let done = listed.lines().filter(|line| line.contains("reboot-worker-1-")).count();
        assert_eq!((done, listed.contains(id)), (expected, true), "{args}");
    }
}

#[test]
fn simulation_reads_only_the_newest_journals() {
    let site = Site::new(SMALL);
    let endless = fill_history(&site).join("reboot-cp-1-20210101T000000-0000.jsonl");
    assert!(Command::new("mkfifo").arg(endless).status().expect("mkfifo").success());

    assert_succeeds_in_time(&site, "rehearse drain worker-1 --times 1");
}
