//! Runs `pitstop runner` as the pods of a Job would.

use pitstop_testkit::served::ServedCluster;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

pub fn pod(cluster: &ServedCluster, name: &str, node: &str) -> Command {
    let mut command = cluster.command();
    command.args(["runner", "reboot", "worker-1"]).stdout(Stdio::piped()).envs([
        ("PITSTOP_POD_NAME", name),
        ("PITSTOP_POD_NAMESPACE", "pitstop"),
        ("PITSTOP_NODE_NAME", node),
        ("PITSTOP_JOB_NAME", "nightly"),
        ("PITSTOP_JOB_UID", "1"),
    ]);
    command.env("XDG_STATE_HOME", cluster.home().join(name));
    command.env("PITSTOP_TERMINATION_LOG", cluster.home().join("termination-log"));
    command
}

#[test]
fn pods_hand_over_for_their_node_and_on_sigterm() {
    let cluster = ServedCluster::start("minimal");
    let first = pod(&cluster, "first", "worker-1").output().expect("it runs");
    assert_eq!(first.status.code(), Some(75), "{first:?}");

    let mut second = pod(&cluster, "second", "worker-2").spawn().expect("it starts");
    let mut lines = BufReader::new(second.stdout.take().expect("its output")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains(r#""event":"asked""#)), "no reboot was requested");
    let signal = Command::new("kill").args(["-TERM", &second.id().to_string()]).status();
    assert!(signal.expect("kill runs").success());
    lines.for_each(drop);
    assert_eq!(second.wait().expect("it ends").code(), Some(75));

    let third = pod(&cluster, "third", "worker-2").output().expect("it runs");
    assert_eq!(third.status.code(), Some(0), "{third:?}");
    assert!(!String::from_utf8_lossy(&third.stdout).contains(r#""event":"asked""#), "rebooted twice");
}
