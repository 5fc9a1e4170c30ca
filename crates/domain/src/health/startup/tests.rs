//! Tests for finding the first broken component and its errors.

use super::*;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn unit(name: &str, age: u64) -> UnitReading {
    UnitReading {
        name: name.into(),
        active_for: Some(seconds(age)),
        is_enabled: true,
        ..UnitReading::default()
    }
}

fn pod(name: &str, is_running: bool, attempts: usize) -> ServerReading {
    let log = HostLog::of_static_pod(name, &NodeRow::placeholder("cp-1".into()));
    ServerReading::StaticPod { log, is_running: Some(is_running), attempts: Some(attempts) }
}

fn booted(age: u64) -> StartupReading {
    StartupReading {
        uptime: seconds(age),
        runtime: Some(unit("crio", age)),
        kubelet: Some(unit("kubelet", age)),
        etcd: Some(pod("etcd", true, 1)),
        api_server: Some(pod("kube-apiserver", false, 0)),
        ..StartupReading::default()
    }
}

#[test]
fn blames_the_first_broken_link_and_no_link_that_is_starting() {
    let stopped = UnitReading { active_for: None, ..unit("crio", 0) };
    let queued = UnitReading { is_queued: true, ..stopped.clone() };
    let looping = UnitReading { restarts: 4, ..unit("kubelet", 0) };
    let cases = [
        (booted(10), None),
        (booted(50), Some(("API server", "kubelet"))),
        (StartupReading { runtime: Some(stopped.clone()), ..booted(5) }, None),
        (StartupReading { runtime: Some(queued), ..booted(200) }, None),
        (
            StartupReading { runtime: Some(stopped), kubelet: Some(looping.clone()), ..booted(30) },
            Some(("crio", "crio")),
        ),
        (StartupReading { kubelet: Some(looping), ..booted(30) }, Some(("kubelet", "kubelet"))),
        (StartupReading { etcd: Some(pod("etcd", false, 2)), ..booted(10) }, Some(("etcd", "etcd"))),
        (
            StartupReading { api_server: Some(pod("kube-apiserver", false, 1)), ..booted(50) },
            Some(("API server", "kube-apiserver")),
        ),
        (StartupReading { etcd: None, api_server: None, ..booted(100) }, Some(("Ready", "kubelet"))),
    ];
    let reports = NodeReports {
        node: NodeRow::placeholder("cp-1".into()),
        has_member: true,
        is_member_healthy: None,
        is_api_server_ready: None,
        is_ready: Some(false),
    };
    for (reading, expected) in cases {
        let chain = StartupChain::new(&reading, &reports, Stamp(0));
        let broken =
            chain.broken().map(|link| (link.name.as_str(), link.log.as_ref().expect("a log").name()));
        assert_eq!(broken, expected, "{reading:?}");
    }
}

#[test]
fn finds_the_cause_among_other_lines() {
    let cases = [
        (
            "flag provided but not defined: -x\nUsage:\n  etcd prints an error",
            "flag provided but not defined: -x",
        ),
        (
            "E0101 03:00:12.0 1 run.go:72] \"command failed\" err=\"open a.crt: denied\"\nkubelet.service: Failed with result 'exit-code'.",
            "open a.crt: denied",
        ),
        (
            "{\"level\":\"fatal\",\"msg\":\"discovery failed\",\"error\":\"no space\"}\n{\"level\":\"warn\",\"msg\":\"closing\"}",
            "discovery failed: no space",
        ),
        (
            "containerd: failed to load TOML\ncontainerd.service: Failed with result 'exit-code'.",
            "containerd: failed to load TOML",
        ),
        ("I0101 03:00:12.0 1 a.go:1] no error\nStopped containerd.service", "Stopped containerd.service"),
    ];
    for (log, cause) in cases {
        assert_eq!(error_lines(&log.lines().map(str::to_owned).collect::<Vec<_>>()), [cause]);
    }
}
