//! The Job refuses, before any change, a run that differs from the confirmed one or that it cannot perform.

use super::REBOOT;
use super::fixture::{Chart, variable};
use pitstop::commands::run::detach::{Launched, verify};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::run::window::{Window, Windows};
use pitstop::engine::setup::health_options::HealthCheck;
use pitstop::engine::{Backends, CommandSpec, RebootMethod};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{JOBS, NODES};
use serde_json::Value;
use std::time::Duration;

fn command(line: &str) -> CommandSpec {
    CommandSpec { argv: line.split(' ').map(str::to_owned).collect(), timeout: Duration::from_mins(5) }
}

fn add_health_check(backends: &mut Backends, line: &str) {
    let CommandSpec { argv, timeout } = command(line);
    let check = HealthCheck {
        name: "ceph".into(),
        args: argv,
        timeout,
        command_timeout: timeout,
        ..HealthCheck::default()
    };
    backends.settings.service.health.checks.push(check);
}

fn set_pool(chart: &Chart, node: &str, pool: &str) {
    let label = |node: &mut Value| node["metadata"]["labels"]["pool"] = pool.into();
    chart.env.sim.store().modify(&NODES, "", node, label).expect("a node");
}

/// Returns the Job that `line` creates. Its pod never runs.
async fn created_job(chart: &Chart, line: &str) -> Value {
    let detachment = chart.prepare(&format!("{line} --detach-timeout 10s")).await.expect("a plan");
    let (_, job) = tokio::join!(chart.launch(&detachment), async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        chart.env.sim.store().list(&JOBS, Some("pitstop")).remove(0)
    });
    (*job).clone()
}

async fn confirm(chart: &Chart, line: &str) -> String {
    variable(&created_job(chart, line).await["spec"]["template"], "PITSTOP_CONFIRMED")
        .expect("a confirmation")
}

/// Verifies `confirmed` as a Job would that has the current settings and sees the current nodes.
async fn verify_now(chart: &Chart, line: &str, confirmed: &str) -> Result<(), String> {
    let prepared = chart.prepare(line).await.expect("a plan").prepared;
    verify(confirmed, &prepared, &chart.env.backends).await.map_err(|failure| failure.to_line())
}

#[tokio::test(start_paused = true)]
async fn lists_every_confirmed_setting_that_the_job_lacks() {
    let mut chart = Chart::install(|_| {});
    add_health_check(&mut chart.env.backends, "ceph health");

    let settings = &mut chart.env.backends.settings;
    settings.service.health.before_node = Some(command("set-noout"));
    settings.service.patch = Some(command("dnf -y upgrade"));
    settings.service.reboot_method = RebootMethod::Command(command("talosctl reboot").argv);
    settings.timing.windows = Windows(vec![Window::new(&[], "00:00", "24:00", "UTC").unwrap()]);
    chart.run_pods(|backends| backends.settings.service.patch = Some(command("true")));

    let failure = chart.detach(REBOOT).await.expect_err("a refusal");
    assert_eq!(failure.kind, FailureKind::Denied, "{failure}");

    for expected in [
        "has no health check ceph",
        "copy [[health_check]] to the chart's config",
        "has no pre-drain hook",
        "patch command differs from yours",
        "has no reboot command",
        "not limited to your maintenance windows",
    ] {
        assert!(failure.to_line().contains(expected), "{expected}: {failure}");
    }
    chart.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn refuses_a_job_that_lacks_a_program_or_host_access() {
    type Configure = fn(&mut Backends);
    let cases: [(Configure, &str); 3] = [
        (|backends| add_health_check(backends, "no-such-program"), "no-such-program"),
        (|backends| backends.settings.service.before = Some(command("no-such-hook")), "no-such-hook"),
        (|backends| backends.hosts = None, "SSH is disabled"),
    ];
    for (configure, expected) in cases {
        let chart = Chart::install(|_| {});
        chart.run_pods(configure);
        let failure = chart.detach(REBOOT).await.expect_err(expected).to_line();
        assert!(failure.contains(expected) && failure.contains("the Job was deleted"), "{failure}");
        chart.assert_untouched();
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_snapshot_is_reported_and_leaves_no_lock() {
    let chart = Chart::install(|_| {});
    chart.run_pods(|backends| {
        backends.settings.backup.upload = Some(pitstop::backend::store::Upload {
            destination: "/dev/null/backups".parse().expect("a directory"),
            s3: pitstop::backend::store::S3Options::default(),
        });
        backends.settings.snapshot_dir = "/dev/null/snapshots".into();
    });
    let failure = chart.detach("reboot cp-2 --detach --delete-emptydir-data").await.expect_err("a refusal");
    assert!(failure.to_line().contains("/dev/null"), "{failure}");
    chart.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn the_nodes_must_be_those_that_were_confirmed() {
    let chart = Chart::install(|_| {});
    for flag in ["", " --if-needed"] {
        let line = format!("roll -l pool=a --detach --delete-emptydir-data{flag}");
        set_pool(&chart, "worker-1", "a");
        set_pool(&chart, "worker-2", "a");
        set_pool(&chart, "worker-3", "b");

        let confirmed = confirm(&chart, &line).await;
        assert_eq!(verify_now(&chart, &line, &confirmed).await, Ok(()));

        set_pool(&chart, "worker-2", "b");
        match verify_now(&chart, &line, &confirmed).await {
            Ok(()) => assert_eq!(flag, " --if-needed"),
            Err(message) => {
                assert!(flag.is_empty() && message.contains("does not select worker-2"), "{message}");
            }
        }

        set_pool(&chart, "worker-3", "a");
        let message = verify_now(&chart, &line, &confirmed).await.expect_err("a refusal");
        assert!(message.contains("selects worker-3, which you did not confirm"), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn settings_are_compared_before_the_nodes_that_need_a_reboot_are_known() {
    let mut chart = Chart::install(|_| {});
    let line = "roll --all --if-needed --detach --delete-emptydir-data";
    chart.env.backends.settings.service.patch = Some(command("dnf -y upgrade"));
    let confirmed = confirm(&chart, line).await;
    chart.env.backends.settings.service.patch = None;
    assert!(
        verify_now(&chart, line, &confirmed).await.expect_err("a refusal").contains("has no patch command")
    );
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_expires_and_is_bound_to_its_version() {
    let chart = Chart::install(|_| {});
    let confirmed = confirm(&chart, REBOOT).await;
    let old = confirmed.replace(env!("CARGO_PKG_VERSION"), "0.1.0");
    assert!(verify_now(&chart, REBOOT, &old).await.expect_err("a refusal").contains("with version 0.1.0"));
    assert!(verify_now(&chart, REBOOT, "{}").await.expect_err("a refusal").contains("is invalid"));
    tokio::time::sleep(Duration::from_mins(62)).await;
    assert!(verify_now(&chart, REBOOT, &confirmed).await.expect_err("a refusal").contains("expired"));
}

#[tokio::test(start_paused = true)]
async fn the_job_holds_no_local_command_and_may_have_more_settings() {
    let mut chart = Chart::install(|_| {});
    chart.env.backends.settings.service.after = Some(command("true --unrecognized hunter2"));
    assert!(!created_job(&chart, REBOOT).await.to_string().contains("hunter2"));
    chart.run_pods(|backends| {
        backends.settings.service.after = Some(command("true --unrecognized hunter2"));
        backends.settings.service.health.after_node = Some(command("true"));
    });
    assert!(matches!(chart.detach(REBOOT).await, Ok(Launched::Started(_))));
}

#[tokio::test(start_paused = true)]
async fn disable_eviction_needs_the_permission_to_delete_pods() {
    let chart = Chart::install(|_| {});
    let confirmed = confirm(&chart, REBOOT).await;
    let line = format!("{REBOOT} --disable-eviction");
    assert_eq!(verify_now(&chart, &line, &confirmed).await, Ok(()));
    let deletions = RequestFilter {
        verbs: vec!["delete".into()],
        resource: Some("pods".into()),
        ..RequestFilter::default()
    };
    chart.env.sim.faults().forbid(deletions);
    assert_eq!(verify_now(&chart, REBOOT, &confirmed).await, Ok(()));
    let message = verify_now(&chart, &line, &confirmed).await.expect_err("a refusal");
    assert!(message.contains("delete pods") && message.contains("rbac.extraRules"), "{message}");
}
