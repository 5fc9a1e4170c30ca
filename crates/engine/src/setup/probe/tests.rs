//! Tests for the probe runner, using a paused clock and fake applications.

use super::*;
use pitstop_domain::ProbeTarget;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// A fake application that responds after a configurable delay, or fails.
#[derive(Default)]
struct FakeApp {
    latency_ms: AtomicU64,
    is_down: AtomicUsize,
    requests: AtomicUsize,
}

fn fake_probes(names: &[&str]) -> (ProbeRunner, Vec<Arc<FakeApp>>) {
    let apps: Vec<Arc<FakeApp>> = names.iter().map(|_| Arc::new(FakeApp::default())).collect();
    let probes = names.iter().zip(&apps).map(|(name, app)| {
        let mut spec = ProbeSpec::new(ProbeTarget::parse(&format!("http://{name}")).expect("a target"));
        spec.pace.interval = Duration::from_millis(500);
        app.latency_ms.store(20, Ordering::Relaxed);

        let app = app.clone();
        let client = Prober::from_fn(spec.pace.timeout, move || {
            let app = app.clone();
            Box::pin(async move {
                app.requests.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(app.latency_ms.load(Ordering::Relaxed))).await;
                match app.is_down.load(Ordering::Relaxed) {
                    0 => Ok(()),
                    _ => Err("connection refused".to_owned()),
                }
            })
        });
        (spec, client)
    });
    (ProbeRunner::from_probes(probes.collect()), apps)
}

async fn wait(secs: u64) {
    tokio::time::sleep(Duration::from_secs(secs)).await;
}

#[tokio::test(start_paused = true)]
async fn alarms_once_on_failures_and_only_on_lasting_slowness() {
    let (probes, apps) = fake_probes(&["web", "api"]);
    let _guard = probes.start(&Baselines::new());
    probes.wait_for_baselines().await;
    assert_eq!(probes.baseline_failures(), None);

    wait(20).await;
    let lines: Vec<String> = probes.readings().iter().map(ProbeReading::line).collect();
    assert_eq!(lines[0], "probe web: p95 20ms, baseline 20ms: matches baseline");

    let mut alarms = probes.watch_alarm();
    alarms.mark_unchanged();
    apps[1].is_down.store(1, Ordering::Relaxed);
    alarms.changed().await.expect("an alarm");

    let reason = alarms.borrow_and_update().clone().expect("trouble");
    // One sample lies on the edge of the window, whose timestamps are whole milliseconds.
    let fits =
        |total: u32| reason == format!("probe api: 3 of {total} failed in the last 10s: connection refused");
    assert!(fits(20) || fits(21), "{reason}");

    wait(2).await;
    assert!(!alarms.has_changed().expect("an open channel"), "a repeated failure raises no new alarm");
    apps[1].is_down.store(0, Ordering::Relaxed);
    alarms.changed().await.expect("the end of it");
    assert_eq!(probes.alarm_reason(), None);

    let mut slow = probes.watch_slowdown();
    apps[0].latency_ms.store(700, Ordering::Relaxed);
    slow.changed().await.expect("slowness");

    let reason = slow.borrow_and_update().clone().expect("slow");
    assert!(reason.ends_with(" were slow in the last 10s (over 500ms, baseline p95 20ms)"), "{reason}");
    assert_eq!(probes.alarm_reason(), None, "brief slowness raises no alarm");
    slow.changed().await.expect("an alarm after ten minutes");
    assert!(probes.alarm_reason().is_some_and(|reason| reason.contains(" were slow ")));
}

#[tokio::test(start_paused = true)]
async fn counts_timeouts_as_failures_without_slowing_sampling() {
    let (probes, apps) = fake_probes(&["web"]);
    let _guard = probes.start(&Baselines::new());
    probes.wait_for_baselines().await;
    wait(20).await;
    apps[0].latency_ms.store(60_000, Ordering::Relaxed);
    let mut alarms = probes.watch_alarm();
    alarms.mark_unchanged();
    let started = tokio::time::Instant::now();
    alarms.changed().await.expect("an alarm");
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    assert!(
        probes.alarm_reason().expect("trouble").ends_with("failed in the last 10s: no response within 2s")
    );
}

#[tokio::test(start_paused = true)]
async fn guards_share_baseline_and_last_drop_stops_probing() {
    let (probes, apps) = fake_probes(&["web"]);
    let first = probes.start(&Baselines::new());
    probes.wait_for_baselines().await;
    let after_baseline = apps[0].requests.load(Ordering::Relaxed);
    assert_eq!(after_baseline, 100);

    let second = probes.start(&Baselines::new());
    drop(first);
    probes.wait_for_baselines().await;
    wait(5).await;

    let requests = apps[0].requests.load(Ordering::Relaxed) - after_baseline;
    assert!((9..=12).contains(&requests), "one every half second: {requests}");
    drop(second);
    wait(1).await;

    let at_the_end = apps[0].requests.load(Ordering::Relaxed);
    wait(10).await;
    assert_eq!(
        apps[0].requests.load(Ordering::Relaxed),
        at_the_end,
        "no requests after the last guard is dropped"
    );

    // A new run measures its own baseline, while a resumed run reuses its earlier one.
    let baselines: Baselines = [("web".to_owned(), Digest { total: 7, ..Digest::default() })].into();
    let _third = probes.start(&baselines);
    probes.wait_for_baselines().await;
    assert_eq!(probes.readings()[0].baseline.as_ref().map(|digest| digest.total), Some(7));
}

#[tokio::test(start_paused = true)]
async fn reports_preexisting_failure_without_alarm() {
    let (probes, apps) = fake_probes(&["web"]);
    apps[0].is_down.store(1, Ordering::Relaxed);
    let _guard = probes.start(&Baselines::new());
    probes.wait_for_baselines().await;
    let message = probes.baseline_failures().expect("it fails");
    assert_eq!(message, "probe web is already failing: 100 of 100 failed: connection refused");
    wait(20).await;
    assert_eq!(probes.alarm_reason(), None);
    assert_eq!(probes.readings()[0].verdict, ProbeVerdict::FailedBefore);
}
