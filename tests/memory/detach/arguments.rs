//! A Job receives the flags of the run, and neither those of the user's machine nor a secret.

use super::fixture::{Chart, parse_args};
use pitstop::sim::store::resources::JOBS;
use std::time::Duration;

fn job_args(line: &str) -> String {
    let (_, args) = parse_args(&line.split(' ').collect::<Vec<_>>()).expect(line);
    args.detach.job_args.join(" ")
}

#[test]
fn passes_the_flags_of_the_run_in_any_spelling() {
    let local = "--context prod --kubeconfig /k --config /c --as ann --token hunter2 -v -y -ojson --request-timeout 5";
    assert_eq!(
        job_args(&format!("roll --all --detach {local} --cronjob a/b --detach-timeout 1m")),
        "roll --all"
    );
    assert_eq!(
        job_args("--via pod run reboot node/a --detach --force=true"),
        "reboot node/a --force --via=pod"
    );
    assert_eq!(job_args("upgrade v1.34.3 --detach --canary=false"), "upgrade --no-canary --to=v1.34.3");
    assert_eq!(job_args("run reboot a --detach --keep-going"), "reboot a");
    assert_eq!(
        job_args(
            "roll -l secret=true --detach --grace-period -1 --accept drain-blocked=a --accept last-replica=b"
        ),
        "roll --selector=secret=true --accept=drain-blocked=a --accept=last-replica=b --grace-period=-1"
    );
}

#[test]
fn refuses_flags_that_cannot_work_in_a_job() {
    let cases: [(&[&str], &str); 9] = [
        (&["run", "drain", "a"], "only valid for reboot, roll and upgrade"),
        (&["run", "reboot", "a", "--canary"], "--canary"),
        (&["reboot", "a", "--unlocked"], "--unlocked"),
        (&["reboot", "a", "--adopt-lock"], "--adopt-lock"),
        (&["reboot", "a", "--patch-command", "register --password hunter2"], "contain a secret"),
        (&["reboot", "a", "--accept", "drain-blocked=use token=hunter2"], "contain a secret"),
        (&["reboot", "a", "--probe", "https://ann:hunter2@shop.example.org/"], "has credentials"),
        (&["reboot", "a", "--probe", "http://localhost:8080/"], "not reachable from a Job"),
        (&["reboot", "a", "--probe", "tcp://[::1]:5432"], "not reachable from a Job"),
    ];

    for (args, expected) in cases {
        let error = parse_args(&[args, &["--detach"][..]].concat()).expect_err(expected);
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_kubelet_expands_no_variable_in_an_argument() {
    let chart = Chart::install(|_| {});
    let line = "reboot worker-1 --detach --delete-emptydir-data --accept drain-blocked=$(HOME)";
    let (_, job) = tokio::join!(chart.detach(line), async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        chart.interrupt.cancel();
        chart.env.sim.store().list(&JOBS, Some("pitstop")).remove(0)
    });
    assert!(job.to_string().contains("--accept=drain-blocked=$$(HOME)"), "{job}");
}
