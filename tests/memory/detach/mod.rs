//! `--detach` hands a run to a Job, which either starts what the user confirmed or is deleted without a
//! change.

mod arguments;
mod fixture;
mod resume;
mod verification;

use fixture::{Chart, IMAGE};
use pitstop::commands::run::detach::Launched;
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::health::gate::{GateId, Verdict};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::progress::RunState;
use pitstop::engine::remote_runs;
use pitstop::sim::api::faults::{Connection, RequestFilter};
use pitstop::sim::store::resources::{CRON_JOBS, JOBS, NAMESPACES, NODES};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REBOOT: &str = "reboot worker-1 --detach --delete-emptydir-data";

fn forbid(chart: &Chart, verb: &str, resource: &str) {
    let filter = RequestFilter {
        verbs: vec![verb.into()],
        resource: Some(resource.into()),
        ..RequestFilter::default()
    };
    chart.env.sim.faults().forbid(filter);
}

#[tokio::test(start_paused = true)]
async fn returns_once_the_run_has_started_and_the_job_finishes_it() {
    let chart = Chart::install(|_| {});
    chart.run_pods(|_| {});
    let detachment = chart.prepare(REBOOT).await.expect("a plan");
    let Launched::Started(record) = chart.launch(&detachment).await.expect("started") else { panic!("idle") };
    assert_eq!(record.header.run, detachment.run);
    assert_eq!(chart.reboots(), 0, "the command returns before the reboot");

    let jobs = chart.env.sim.store().list(&JOBS, Some("pitstop"));
    let [job] = jobs.as_slice() else { panic!("{jobs:?}") };
    assert_eq!(job["metadata"]["annotations"]["pitstop.dev/run"], detachment.run.as_str());
    assert!(job["metadata"]["ownerReferences"][0]["controller"].is_null());
    let container = &job["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["args"], json!(["runner", "reboot", "worker-1", "--delete-emptydir-data"]));
    assert_eq!(container["env"][0]["name"], "PITSTOP_CONFIG", "the template's variables are kept");

    sleep(Duration::from_mins(15)).await;
    let record = remote_runs::find(&chart.env.backends, detachment.run.as_str()).await.unwrap().unwrap();
    assert_eq!((record.state(), chart.reboots()), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn needs_no_access_to_hosts_or_etcd_and_no_permission_to_change_nodes() {
    let mut chart = Chart::install(|_| {});
    chart.env.backends.hosts = None;
    chart.env.backends.etcd = None;
    forbid(&chart, "patch", "nodes");
    forbid(&chart, "create", "pods");

    for line in ["roll --all", "reboot cp-1", "upgrade --to v1.34.3", "roll --all --action command:remote"] {
        let detachment = chart.prepare(&format!("{line} --detach --delete-emptydir-data")).await.expect(line);
        let prepared = &detachment.prepared;
        assert_eq!(prepared.refusals, [], "{line}");
        for name in [GateId::Permissions, GateId::HostReady, GateId::EtcdQuorum] {
            let gate = prepared.checks.iter().find(|gate| gate.name == name).expect("a check");
            assert_eq!(
                (&gate.verdict, prepared.left_to_job.contains(&name)),
                (&Verdict::NotApplicable, true),
                "{line}"
            );
        }
    }
    chart.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn refuses_what_the_api_server_shows_and_in_read_only_mode() {
    let mut chart = Chart::install(|_| {});
    chart.policy = Policy { read_only: true, ..Policy::default() };
    assert!(chart.refusal(REBOOT).await.contains("read-only"));
    chart.policy = Policy::default();
    chart.env.sim.machine("cp-3").unwrap().power_off();
    sleep(Duration::from_mins(2)).await;
    assert!(chart.refusal("reboot cp-1 --detach").await.contains("cp-3"));
}

#[tokio::test(start_paused = true)]
async fn requires_exactly_one_compatible_cron_job() {
    let chart = Chart::install(|_| {});
    let store = chart.env.sim.store();
    let mut second = fixture::cron_job();
    second["metadata"]["name"] = "a-release-with-a-very-long-name-of-fifty-characters".into();
    store.create(&CRON_JOBS, second).unwrap();
    let several = chart.refusal(REBOOT).await;
    assert!(several.contains("pitstop/pitstop") && several.contains("--cronjob"), "{several}");
    let line = format!("{REBOOT} --cronjob pitstop/a-release-with-a-very-long-name-of-fifty-characters");
    assert!(chart.prepare(&line).await.expect("chosen").job_key().name.len() <= 63);
    assert!(
        chart.refusal(&format!("{REBOOT} --cronjob pitstop/typo")).await.contains("pitstop/typo not found")
    );
    store.remove(&CRON_JOBS, "pitstop", "a-release-with-a-very-long-name-of-fifty-characters");

    let old =
        |cron_job: &mut Value| cron_job["metadata"]["labels"]["app.kubernetes.io/version"] = "0.1.0".into();
    store.modify(&CRON_JOBS, "pitstop", "pitstop", old).unwrap();
    assert!(chart.refusal(REBOOT).await.contains("has version 0.1.0"));
    store.remove(&CRON_JOBS, "pitstop", "pitstop");
    assert!(chart.refusal(REBOOT).await.contains("helm install"));
}

#[tokio::test(start_paused = true)]
async fn names_missing_permissions_before_the_confirmation() {
    let chart = Chart::install(|_| {});
    forbid(&chart, "delete", "jobs");
    let refusal = chart.refusal(REBOOT).await;
    assert!(refusal.contains("delete jobs.batch in namespace pitstop") && refusal.contains("pitstop-detach"));
    forbid(&chart, "list", "cronjobs");
    assert!(chart.refusal(REBOOT).await.contains("--cronjob NAMESPACE/NAME"));
    assert!(chart.prepare(&format!("{REBOOT} --cronjob pitstop/pitstop")).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn deletes_a_job_whose_pod_cannot_start() {
    type Edit = fn(&mut Value);

    let cases: [(Edit, &str); 4] = [
        (
            |pod| pod["metadata"]["annotations"]["sim.pitstop.dev/unpullable"] = "true".into(),
            "cannot pull image",
        ),
        (|pod| pod["spec"]["nodeSelector"] = json!({"pool": "none"}), "is unschedulable"),
        (|pod| pod["spec"]["serviceAccountName"] = "gone".into(), "serviceaccount \"gone\" not found"),
        (|pod| pod["spec"]["hostPID"] = true.into(), "violates PodSecurity"),
    ];

    for (edit, expected) in cases {
        let chart = Chart::install(edit);
        let baseline = |namespace: &mut Value| {
            namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = "baseline".into();
        };
        chart.env.sim.store().modify(&NAMESPACES, "", "pitstop", baseline).unwrap();
        let started = Instant::now();
        let failure = chart.detach(REBOOT).await.expect_err(expected).to_line();
        assert!(failure.contains(expected) && failure.contains("the Job was deleted"), "{failure}");
        assert!(started.elapsed() < Duration::from_mins(2), "{expected}: waited for the timeout");
        chart.assert_untouched();
    }
}

#[tokio::test(start_paused = true)]
async fn reports_an_image_that_does_not_know_the_command() {
    let chart = Chart::install(|_| {});
    chart.end_pods(1, "error: unrecognized subcommand 'runner'\x1b[2J");
    let failure = chart.detach(REBOOT).await.expect_err("a failure");
    assert_eq!(failure.causes, ["unrecognized subcommand 'runner'"]);
    chart.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn does_not_report_a_run_if_the_job_had_nothing_to_do() {
    let chart = Chart::install(|_| {});
    chart.end_pods(0, "no node needs a reboot");
    let launched = chart.detach(REBOOT).await.expect("no failure");
    assert!(
        matches!(&launched, Launched::Idle(message) if message == "no node needs a reboot"),
        "{launched:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_or_an_interrupt_deletes_a_job_that_has_not_begun() {
    let chart = Chart::install(|_| {});
    let failure = chart.detach(&format!("{REBOOT} --detach-timeout 1m")).await.expect_err("a timeout");
    assert_eq!(failure.kind, FailureKind::Timeout, "{failure}");
    chart.assert_untouched();
    let (result, ()) = tokio::join!(chart.detach(REBOOT), async {
        sleep(Duration::from_secs(20)).await;
        chart.interrupt.cancel();
    });
    assert_eq!(result.expect_err("interrupted").kind, FailureKind::Cancelled);
    chart.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_never_strands_a_run_that_holds_the_lock() {
    let chart = Chart::install(|_| {});
    chart.run_pods(|_| {});
    let detachment = chart.prepare(REBOOT).await.expect("a plan");
    let (result, ()) = tokio::join!(chart.launch(&detachment), async {
        while remote_runs::find(&chart.env.backends, detachment.run.as_str()).await.unwrap().is_none() {
            sleep(Duration::from_millis(5)).await;
        }
        chart.interrupt.cancel();
    });
    let failure = result.expect_err("interrupted").to_line();
    assert!(failure.contains("continues in Job") && failure.contains("runs abort"), "{failure}");
    assert_eq!(chart.env.sim.store().list(&JOBS, Some("pitstop")).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn does_not_claim_a_deletion_while_the_api_server_is_down() {
    let chart = Chart::install(|_| {});
    let detachment = chart.prepare(&format!("{REBOOT} --detach-timeout 1m")).await.expect("a plan");
    let (result, ()) = tokio::join!(chart.launch(&detachment), async {
        sleep(Duration::from_secs(5)).await;
        chart.env.sim.faults().set_connection(Connection::Down);
    });
    let failure = result.expect_err("a timeout").to_line();
    assert!(failure.contains("may still start") && failure.contains("delete job"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn an_imported_image_must_be_on_every_node_that_admits_the_runner() {
    let chart = Chart::install(|pod| pod["spec"]["nodeSelector"] = json!({}));
    let import = |node: &str, names: Value| {
        let set = |node: &mut Value| node["status"]["images"] = json!([{"names": names}]);
        chart.env.sim.store().modify(&NODES, "", node, set).unwrap();
    };

    let tag = format!("docker.io/library/{IMAGE}");
    import("worker-1", json!([tag, "docker.io/library/pitstop@sha256:ab"]));
    assert_eq!(chart.prepare(REBOOT).await.unwrap().prepared.refusals, [], "the others can pull it too");
    import("worker-1", json!([tag]));
    assert!(chart.refusal(REBOOT).await.contains("is not on worker-2, worker-3:"));

    import("worker-2", json!([tag]));
    import("worker-3", json!([tag]));
    assert_eq!(
        chart.prepare(REBOOT).await.unwrap().prepared.refusals,
        [],
        "it tolerates no control-plane node"
    );
}
