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
        let mut run = site.command(args).stdout(Stdio::null()).spawn().expect("pitstop runs");
        for _ in 0..1200 {
            if run.try_wait().expect("a status").is_none() {
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        run.kill().expect("a process");
        assert!(run.wait().expect("a status").success(), "{args}");
    }
}
