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
    ServerReading::StaticPod { log, is_running: is_running.into(), attempts: Some(attempts) }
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
        (booted(50), Some(("API server", "kube-apiserver"))),
        (
            StartupReading {
                runtime: Some(UnitReading { changed_ago: seconds(900), ..queued.clone() }),
                ..booted(900)
            },
            Some(("crio", "crio")),
        ),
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

    let reports = NodeReports::of_row(&NodeRow::placeholder("cp-1".into()));
    for (reading, expected) in cases {
        let chain = StartupChain::new(&reading, &reports, Stamp(0));
        let broken =
            chain.broken().map(|link| (link.name.as_str(), link.log.as_ref().expect("a log").name()));
        assert_eq!(broken, expected, "{reading:?}");
    }
}

#[test]
fn blames_an_active_runtime_that_the_kubelet_reports_as_down() {
    let node = NodeRow {
        readiness: crate::cluster::node::Readiness::NotReady,
        ready_message: Some("container runtime is down".into()),
        ..NodeRow::placeholder("worker-1".into())
    };
    let symptom = |runtime_age| {
        let reading = StartupReading { runtime: Some(unit("crio", runtime_age)), ..booted(900) };
        StartupChain::new(&reading, &NodeReports::of_row(&node), Stamp(0)).links[1].symptom
    };

    assert_eq!(symptom(900), Some(Symptom::Unresponsive));
    assert_eq!(symptom(5), None, "the report is older than the restart");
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
    ];

    for (log, cause) in cases {
        assert_eq!(
            HostLogLines::reveal(&TimedLog::from_journal("unit", log, Stamp(0)).exit_errors()),
            [cause]
        );
    }
}

/// Reads a log that was captured on the cluster of `tests/cluster`, as if its last line were new.
fn captured(name: &str) -> TimedLog {
    let text = std::fs::read_to_string(format!(
        "{}/../../tests/cluster/logs/{name}.txt",
        env!("CARGO_MANIFEST_DIR")
    ))
    .expect("a log");
    let time = text.lines().next_back().and_then(|line| line.split(' ').next()).expect("a line");
    match Stamp::parse(time) {
        Some(clock) => TimedLog::from_container(name, &text, clock),
        None => TimedLog::from_journal(name, &text, Stamp(time[..10].parse::<i64>().expect("a time") * 1000)),
    }
}

#[test]
fn quotes_the_cause_first_from_real_logs() {
    for (quotes, cause) in [
        (captured("manifest-tab").errors_about("kube-apiserver", None), "found a tab character"),
        (captured("missing-image").errors_about("etcd", None), "etcd:9.9.9: not found"),
        (captured("no-cni").current_errors(), "cni plugin not initialized"),
        (captured("host-name").current_errors(), "rack4-db"),
        (captured("no-api").current_errors(), "10.89.0.1:6443: connect: connection refused"),
        (captured("blocked-peers").current_errors(), ":2380: i/o timeout"),
        (captured("kubelet-config").exit_errors(), "maxPods"),
        (captured("expired-certificate").exit_errors(), "is expired"),
        (captured("runtime-config").exit_errors(), "failed to load TOML"),
        (captured("port-in-use").exit_errors(), "address already in use"),
        (captured("lost-data").exit_errors(), "member count is unequal"),
    ] {
        let lines = HostLogLines::reveal(&quotes);
        assert!(
            lines.first().is_some_and(|line| line.contains(cause) && line.contains(" ago")),
            "{cause}: {lines:#?}"
        );
    }
}

#[test]
fn quotes_nothing_that_is_over() {
    // The manifest had a tab before the API server last ran.
    assert!(captured("port-in-use-kubelet").errors_about("kube-apiserver", Some(seconds(20))).is_empty());

    let log = "100.0 a kubelet[7]: E0101 0 7 a.go:1] \"command failed\" err=\"no socket\"\n110.0 a systemd[1]: Started kubelet.service";
    assert!(TimedLog::from_journal("kubelet", log, Stamp(120_000)).current_errors().is_empty());
    let log = "100.0 a kubelet[7]: E0101 0 7 a.go:1] failed once";
    assert!(TimedLog::from_journal("kubelet", log, Stamp(640_000)).current_errors().is_empty());
}

#[test]
fn unknown_health_gets_no_check_mark_and_a_member_without_a_leader_is_broken() {
    let unknown = NodeReports::of_row(&NodeRow::placeholder("cp-1".into()));
    let cut_off = NodeReports { is_member_healthy: Answer::No, is_member_cut_off: true, ..unknown.clone() };
    for (reports, state) in [(unknown, LinkState::Unknown), (cut_off, LinkState::Broken)] {
        let chain = StartupChain::new(&booted(900), &reports, Stamp(0));
        assert_eq!(chain.links.iter().find(|link| link.name == "etcd").map(|link| link.state), Some(state));
    }
}

#[test]
fn restart_of_the_kubelet_does_not_make_an_unhealthy_member_a_starting_one() {
    let reports = NodeReports {
        is_member_healthy: Answer::No,
        ..NodeReports::of_row(&NodeRow::placeholder("cp-1".into()))
    };
    let mut reading = booted(900);
    reading.kubelet.as_mut().expect("a kubelet").active_for = Some(Duration::from_secs(35));

    let chain = StartupChain::new(&reading, &reports, Stamp(0));
    let link = chain.focus().expect("etcd");
    assert_eq!((link.state, link.text.as_str()), (LinkState::Waiting, "etcd runs, but is not healthy yet"));
}

#[test]
fn old_error_of_a_static_pod_is_not_taken_for_its_present_state() {
    let reading = StartupReading { etcd: Some(pod("etcd", false, 3)), ..booted(900) };
    let reports = NodeReports::of_row(&NodeRow::placeholder("cp-1".into()));
    for (seconds, is_old) in [(10, false), (240, true)] {
        let line = "1970-01-01T00:00:01Z stderr F flag provided but not defined: -typo";
        let log = TimedLog::from_container("etcd", line, Stamp(seconds * 1000));
        let mut chain = StartupChain::new(&reading, &reports, Stamp(0));
        chain.quote(Some(&log), None);

        assert_eq!(chain.is_attempt_old, is_old);
    }
}

#[test]
fn member_that_crashes_on_its_database_is_to_be_rebuilt() {
    let reading = StartupReading { etcd: Some(pod("etcd", false, 3)), ..booted(900) };
    let node = NodeRow::placeholder("cp-1".into());
    for (frame, is_damaged) in [("go.etcd.io/bbolt.Open({0xc0})", true), ("main.main()", false)] {
        let log = TimedLog::from_container("etcd", &format!("fatal error: fault\n{frame}"), Stamp(0));
        let mut chain = StartupChain::new(&reading, &NodeReports::of_row(&node), Stamp(0));
        chain.quote(Some(&log), None);

        assert_eq!(chain.next_step(&node.name).expect("advice").contains("rebuild"), is_damaged);
    }
}

#[test]
fn error_that_keeps_repeating_displaces_the_noise_of_a_start() {
    let line = |time: u32, text: &str| format!("{time}.0 a kubelet[7]: E0101 0 7 a.go:1] {text}\n");
    let mut log = line(100, "Failed to set rlimit") + &line(101, "checkpoint is not found");
    log.extend(
        [110, 130, 150].map(|time| line(time, "Post /api/v1/nodes: proxyconnect: connection refused")),
    );

    let quotes = TimedLog::from_journal("kubelet", &log, Stamp(160_000)).current_errors();
    assert!(matches!(HostLogLines::reveal(&quotes), [only] if only.contains("proxyconnect")));
}

#[test]
fn kubelet_that_renews_its_lease_is_not_called_silent() {
    let reading = StartupReading { etcd: None, api_server: None, ..booted(900) };
    for (heartbeat, symptom) in [(295_000, Symptom::StaleStatus), (200_000, Symptom::Unhealthy)] {
        let node = NodeRow {
            readiness: crate::cluster::node::Readiness::Unknown,
            ready_since: Some(Stamp(100_000)),
            heartbeat: Some(Stamp(heartbeat)),
            ..NodeRow::placeholder("cp-1".into())
        };

        let chain = StartupChain::new(&reading, &NodeReports::of_row(&node), Stamp(300_000));
        assert_eq!(chain.broken().and_then(|link| link.symptom), Some(symptom));
    }
}

/// Returns the chain of a node whose etcd has exited after it logged `line`.
fn after_exit_of_etcd(line: &str) -> StartupChain {
    let reading = StartupReading { etcd: Some(pod("etcd", false, 3)), ..booted(900) };
    let reports = NodeReports::of_row(&NodeRow::placeholder("cp-1".into()));
    let mut chain = StartupChain::new(&reading, &reports, Stamp(0));
    chain.quote(Some(&TimedLog::from_container("etcd", line, Stamp(0))), None);
    chain
}

#[test]
fn fault_of_the_host_leads_only_if_the_error_names_it() {
    use crate::cluster::host::next_boot::{NextBoot, Topic};

    let full = Difference::new(Topic::Space, "the file system /boot", "is full", "free some space");
    let next_boot =
        NextBoot { differences: vec![Difference { is_fatal: true, ..full }], ..NextBoot::default() };
    for (line, leads) in [
        ("flag provided but not defined: -old", false),
        ("panic: open /etc/bootstrap.conf: permission denied", false),
        ("panic: write /boot/etcd/db: no space left on device", true),
    ] {
        let mut chain = after_exit_of_etcd(line);
        chain.set_faults(&next_boot);

        let step = chain.next_step(&"cp-1".into()).expect("advice");
        assert_eq!(
            (step.contains("free some space"), step.contains("/var/log/pods")),
            (leads, true),
            "{step}"
        );
        assert_eq!(chain.faults.len(), 1);
    }
}

#[test]
fn log_without_a_recognized_error_is_quoted_from_its_end() {
    let chain = after_exit_of_etcd("starting\nthe moon is in the wrong phase");
    assert!(chain.is_unexplained() && !chain.errors.is_empty());
}
