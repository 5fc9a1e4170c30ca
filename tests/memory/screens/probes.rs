//! Console fixtures for a run with probes, including one that pauses the run.

use super::runs::{emit, rebooting};
use super::{NOW, ago};
use pitstop::console::model::Model;
use pitstop::domain::base::offender::{Offender, OffenderKind};
use pitstop::domain::base::time::Stamp;
use pitstop::domain::health::gate::Gate;
use pitstop::domain::health::probe::{Bar, Digest, ProbeReading, ProbeVerdict, ReportTrigger};
use pitstop::domain::run::progress::{RunChange, RunState};

fn digest(total: u64, failed: u64, p95_ms: u64) -> Digest {
    let reason = (failed > 0).then(|| "connection refused".to_owned());
    let us = Some(p95_ms * 1000);
    let span_ms = total * 500;
    Digest { total, failed, slow: 0, span_ms, p50_us: us, p95_us: us, p99_us: us, why: reason }
}

fn reading(name: &str, target: &str, secs_ago: i64, p95_ms: u64, failed: u32) -> ProbeReading {
    let is_exhausted = failed > 2;
    let bar = Bar { at: Stamp(NOW.0 - secs_ago * 1000), total: 2, failed, slowest_us: Some(p95_ms * 1000) };
    ProbeReading {
        name: name.to_owned(),
        target: target.to_owned(),
        baseline: Some(digest(100, 0, 38)),
        recent: digest(20, u64::from(failed), p95_ms),
        window_ms: 10_000,
        whole: digest(400, u64::from(failed), p95_ms),
        bar: Some(bar),
        verdict: if is_exhausted { ProbeVerdict::Spent } else { ProbeVerdict::AsBaseline },
        message: if is_exhausted {
            "3 of 20 failed in the last 10s: connection refused".to_owned()
        } else {
            format!("p95 {p95_ms}ms, baseline 38ms: matches baseline")
        },
    }
}

/// Returns a model in which the node is rebooting and the `shop` probe is failing.
pub fn failing_probe() -> Model {
    let mut model = rebooting();
    for secs_ago in (1..40_i64).rev() {
        let (p95, failed) =
            if secs_ago < 4 { (260, 3) } else { (30 + (secs_ago.unsigned_abs() % 7) * 12, 0) };
        let probes = vec![
            reading("shop", "https://shop.example.org/healthz", secs_ago, p95, failed),
            reading("dns", "dns://10.96.0.10:53/kubernetes.default.svc", secs_ago, 39, 0),
        ];
        emit(&mut model, ago(secs_ago), RunChange::Probed { probes });
    }

    let reason = "probe shop: 3 of 20 failed in the last 10s: connection refused".to_owned();
    emit(&mut model, ago(1), pitstop::domain::Hold::Probes(reason).at(11));
    emit(&mut model, ago(1), RunChange::State { state: RunState::Running, automatic: false });
    model
}

/// Returns a model with a failed check that lists the offending pod with its last event and log line.
pub fn check_with_offender() -> Model {
    let mut model = rebooting();
    let pod =
        Offender::new(OffenderKind::Pod, "kube-proxy-x2m4q", "is not Ready (CrashLoopBackOff, 7 restarts)")
            .in_namespace("kube-system")
            .with_owner("kube-system/DaemonSet kube-proxy")
            .since(Some(ago(140)))
            .hint("kubectl -n kube-system logs kube-proxy-x2m4q --previous");

    let pod = Offender {
        event: Some(
            "BackOff kube-system/kube-proxy-x2m4q: back-off restarting failed container (x6)".to_owned(),
        ),
        log: Some("E1120 03:11:02 server.go:558] invalid configuration: mode ipvs is not there".to_owned()),
        ..pod
    };

    let gate = Gate::failed("critical-pods", "every system-critical pod is Ready", vec![pod], ago(2));
    emit(&mut model, ago(2), RunChange::GateRead { step: 11, gate });
    model
}

/// Returns a model of a finished run whose probe results match the baseline.
pub fn finished_with_probes() -> Model {
    let mut model = super::runs::finished();
    let summary = "matches baseline: 1204 sent, 0 failed, p50 22ms, p95 41ms, p99 80ms; baseline 100 sent, 0 failed, \
                 p50 21ms, p95 38ms, p99 77ms";
    let last = reading("shop", "https://shop.example.org/healthz", 1, 41, 0);
    let probes = vec![ProbeReading { message: summary.to_owned(), ..last }];
    emit(&mut model, ago(2), RunChange::Measured { moment: ReportTrigger::End, probes });
    model
}
