//! Resumes and aborts power runs whose process was killed while it held the lock.

use pitstop_testkit::served::ServedCluster;
use std::os::unix::fs::PermissionsExt;

/// A fake `ipmitool` that kills its caller after the first power change.
const IPMITOOL: &str = r#"#!/bin/sh
cd "$HOME"
case "$*" in
*status) echo "Chassis Power is $(cat power 2>/dev/null || echo on)"; exit ;;
*off) echo off >power ;;
esac
[ -e killed ] || { : >killed; kill -9 $PPID; }
"#;

fn run(served: &ServedCluster, args: &str) -> (Option<i32>, String) {
    let output =
        served.command().env("PATH", "/usr/bin:/bin").args(args.split(' ')).output().expect("pitstop runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns a cluster on which a run of `kind` was killed right after its power request, and the ID of that
/// run.
fn killed(kind: &str) -> (ServedCluster, String) {
    let served = ServedCluster::start("lost-master");
    let program = served.home().join("ipmitool");
    let password = served.home().join("password");
    std::fs::write(&program, IPMITOOL).expect("a script");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o700)).expect("executable");
    std::fs::write(&password, "secret\n").expect("a password");

    let path = served.sim_dir().join("config.toml");
    let config = format!(
        "{}\n[cluster.pitstop-sim.bmc.cp-2]\nkind = 'ipmi'\nhost = 'bmc.test'\nuser = 'ops'\npassword_file = '{}'\nipmitool = '{}'\n",
        std::fs::read_to_string(&path).expect("a configuration"),
        password.display(),
        program.display()
    );
    std::fs::write(path, config).expect("written");

    let (code, output) = run(&served, &format!("run {kind} cp-2 --yes"));
    assert_eq!(code, None, "{output}");

    let journals = std::fs::read_dir(served.home().join("state/pitstop/runs")).expect("journals");
    let path = journals
        .flatten()
        .map(|entry| entry.path())
        .find(|path| path.extension().is_some_and(|end| end == "jsonl"));
    let id = path.expect("a journal").file_stem().expect("a name").to_string_lossy().into_owned();
    (served, id)
}

fn assert_unlocked(served: &ServedCluster) {
    let (_, output) = run(served, "runs unlock --yes");
    assert!(output.starts_with("the maintenance lock is not held"), "{output}");
}

#[test]
fn killed_power_run_resumes_and_releases_the_lock() {
    for kind in ["power-off", "power-cycle"] {
        let (served, id) = killed(kind);
        if kind == "power-cycle" {
            let (code, output) = run(&served, &format!("runs resume {id} --yes"));
            assert!(code == Some(1) && output.contains("its result is unknown"), "{output}");
        }
        let (code, output) = run(&served, &format!("runs resume {id} --yes"));
        assert_eq!(code, Some(0), "{output}");
        assert_unlocked(&served);
    }
}

#[test]
fn abort_of_a_killed_power_run_reports_the_request_and_releases_the_lock() {
    let (served, id) = killed("power-off");
    let (_, output) = run(&served, &format!("runs abort {id} --yes"));
    assert!(output.contains("remaining: cp-2 may have been powered off"), "{output}");
    assert_unlocked(&served);
}
