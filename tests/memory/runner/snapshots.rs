//! Tests that the backup of a control-plane node outlasts the runner's pod.

#![expect(clippy::case_sensitive_file_extension_comparisons, reason = "pitstop chooses these names")]

use super::job::{Pod, TestJob};
use super::{CLUSTER, assert_cluster_is_free, change_of, reboots};
use pitstop::backend::host::BACKUP_DIRECTORY;
use pitstop::backend::store;
use pitstop::domain::{Exit, RunChange, RunEvent};
use pitstop_testkit::env::TestEnv;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Creates the next pod with the chart's defaults: no volume, and snapshots on its own disk.
async fn pod_without_volume<'a>(job: &mut TestJob<'a>, node: &str) -> Pod<'a> {
    let mut pod = job.pod_on(node).await;
    let settings = &mut pod.runner.backends.settings;
    settings.snapshot_dir = settings.state_dir.join("snapshots");
    settings.runner.as_mut().unwrap().snapshot_volume = None;
    pod
}

/// Returns the names of the backups on `node`, after verifying their snapshots as a restore would.
fn backups_on(env: &TestEnv, node: &str) -> BTreeSet<String> {
    let fetched = tempfile::tempdir().unwrap();
    let mut names = BTreeSet::new();
    let mut snapshots = Vec::new();
    for (path, content) in env.sim.host(node).unwrap().stored_files() {
        let (directory, file) = path[BACKUP_DIRECTORY.len() + 1..].split_once('/').unwrap();
        names.insert(directory.to_owned());
        std::fs::write(fetched.path().join(file), content).unwrap();
        if file.ends_with(".db") && !directory.ends_with(".part") {
            snapshots.push(fetched.path().join(file));
        }
    }
    assert_eq!(snapshots.len(), names.iter().filter(|name| !name.ends_with(".part")).count(), "{names:?}");

    for path in snapshots {
        store::verify(&path).expect("a valid snapshot");
    }
    names
}

fn note(event: &RunEvent) -> Option<&str> {
    if let RunChange::Noted { text, .. } = change_of(event) { Some(text) } else { None }
}

#[tokio::test(start_paused = true)]
async fn backup_is_kept_on_another_control_plane_node() {
    for env in [TestEnv::new(CLUSTER), TestEnv::new(CLUSTER).via_pod()] {
        let pod =
            pod_without_volume(&mut TestJob::scheduled(&env, "nightly", "reboot cp-2"), "worker-1").await;
        let mut notes = Vec::new();
        let ending = pod.run(|event| notes.extend(note(event).map(str::to_owned))).await;
        assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
        let kept = backups_on(&env, "cp-3");
        assert_eq!((kept.len(), backups_on(&env, "cp-2").len()), (1, 0));
        let fetch = format!("ssh cp-3 sudo tar -C {BACKUP_DIRECTORY} -cf - {}", kept.first().unwrap());
        assert!(notes.iter().any(|text| text.contains(&fetch)), "{notes:#?}");
        let on_pod = std::fs::read_dir(&pod.runner.backends.settings.snapshot_dir).unwrap();
        assert_eq!(on_pod.count(), 0);
        assert!(env.host_pods().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn host_keeps_two_backups_of_each_series() {
    let env = TestEnv::new(CLUSTER);
    let mut seen = BTreeSet::new();
    for name in ["first", "second", "third"] {
        let pod = pod_without_volume(&mut TestJob::scheduled(&env, name, "roll cp-2"), "worker-1").await;
        let ending = pod.run(|_| {}).await;
        assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
        seen.extend(backups_on(&env, "cp-3"));
    }
    assert_eq!(seen.len(), 6, "{seen:?}");
    assert_eq!(backups_on(&env, "cp-3"), seen.into_iter().skip(2).collect());
}

#[tokio::test(start_paused = true)]
async fn full_disk_or_wrong_checksum_does_not_count() {
    let env = TestEnv::new(CLUSTER);
    env.sim.host("cp-3").unwrap().update_faults(|faults| faults.root_full = true);
    env.sim.host("cp-1").unwrap().update_faults(|faults| faults.corrupts_writes = true);
    let pod = pod_without_volume(&mut TestJob::scheduled(&env, "first", "reboot cp-2"), "worker-1").await;
    let ending = pod.run(|_| {}).await;
    assert_eq!(ending.exit, Exit::Findings, "{}", ending.summary);
    assert!(ending.summary.contains("could not copy the backup"), "{}", ending.summary);
    assert_eq!(reboots(&env, ["cp-2"]), [0]);
    assert!(["cp-1", "cp-3"].iter().all(|node| backups_on(&env, node).is_empty()));
    assert_cluster_is_free(&env).await;

    env.sim.host("cp-1").unwrap().update_faults(|faults| faults.corrupts_writes = false);
    let pod = pod_without_volume(&mut TestJob::scheduled(&env, "second", "reboot cp-2"), "worker-1").await;
    assert_eq!(pod.run(|_| {}).await.exit, Exit::Done);
    assert_eq!(backups_on(&env, "cp-1").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn single_control_plane_needs_a_volume_or_a_store() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 2\n");
    let mut job = TestJob::scheduled(&env, "nightly", "reboot cp-1 --accept-outage");
    let ending =
        pod_without_volume(&mut job, "worker-1").await.run(|event| panic!("started: {event:?}")).await;
    assert_eq!(ending.exit, Exit::Findings, "{}", ending.summary);
    assert!(ending.summary.contains("snapshotVolume.enabled"), "{}", ending.summary);

    let mut pod = pod_without_volume(&mut job, "worker-1").await;
    let volume = env.dir.path().join("volume");
    pod.runner.backends.settings.runner.as_mut().unwrap().snapshot_volume = Some(volume.clone());
    let ending = pod.run(|_| {}).await;
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert!(store::newest_verified(&volume, None).unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn nightly_job_without_storage_reboots_the_workers_and_names_the_control_plane() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 2\n").via_pod();
    for node in ["cp-1", "worker-1"] {
        env.sim.host(node).unwrap().update_faults(|host| host.reboot_required = true);
    }

    for name in ["monday", "tuesday"] {
        let mut job = TestJob::scheduled(&env, name, "roll --all --if-needed");
        let ending = pod_without_volume(&mut job, "worker-2").await.run(|_| {}).await;
        assert_eq!(ending.exit, Exit::Findings, "{}", ending.summary);
        assert!(
            ending.summary.contains("cp-1") && ending.summary.contains("snapshotVolume.enabled"),
            "{}",
            ending.summary
        );
        assert_eq!(reboots(&env, ["cp-1", "worker-1"]), [0, 1], "{}", ending.summary);
        assert_cluster_is_free(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn successor_reboots_only_with_a_lasting_backup() {
    let points: [&(dyn Fn(&RunChange) -> bool + Send + Sync); 5] = [
        &|change| matches!(change, RunChange::StepStarted { step: 2, .. }),
        &|change| matches!(change, RunChange::Progressed { progress, .. } if progress.text.starts_with("copying")),
        &|change| matches!(change, RunChange::Noted { text, .. } if text.starts_with("the backup is on")),
        &|change| matches!(change, RunChange::StepStarted { step: 3, .. }),
        &|change| matches!(change, RunChange::RequestSent { .. }),
    ];

    for (index, is_due) in points.into_iter().enumerate() {
        let env = TestEnv::new(CLUSTER).via_pod();
        let mut job = TestJob::scheduled(&env, "nightly", "reboot cp-2");
        pod_without_volume(&mut job, "worker-1").await.kill_at(|event| is_due(change_of(event))).await;

        let kept_at_reboot = AtomicUsize::new(0);
        let successor = pod_without_volume(&mut job, "worker-2").await;
        let ending = successor.run(|event| {
            if matches!(change_of(event), RunChange::RequestSent { .. }) {
                let complete = backups_on(&env, "cp-3").into_iter().filter(|name| !name.ends_with(".part"));
                kept_at_reboot.store(complete.count(), Ordering::Relaxed);
            }
        });

        let ending = ending.await;
        assert_eq!(ending.exit, Exit::Done, "{index}: {}", ending.summary);
        assert_eq!(reboots(&env, ["cp-2"]), [1], "{index}");
        assert!(kept_at_reboot.into_inner() > 0, "{index}");
        assert!(env.host_pods().is_empty(), "{index}");
    }
}

/// Returns a pod whose reboot of cp-2 outlasts its snapshot.
async fn pod_with_slow_drain(env: &TestEnv) -> Pod<'_> {
    let mut pod =
        pod_without_volume(&mut TestJob::scheduled(env, "nightly", "reboot cp-2"), "worker-1").await;
    // The wait for load balancers simulates a slow drain.
    pod.runner.backends.settings.timing.load_balancer_delay = std::time::Duration::from_mins(55);

    let service = serde_json::json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "edge", "namespace": "default"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
    });
    env.sim.store().create(&pitstop::sim::store::resources::SERVICES, service).unwrap();

    let expose = |node: &mut serde_json::Value| {
        node["metadata"]["labels"].as_object_mut().unwrap().retain(|key, _| !key.contains("load-balancers"));
    };
    env.sim.store().modify(&pitstop::sim::store::resources::NODES, "", "cp-2", expose).unwrap();

    pod.runner.backends.settings.timing.poll = std::time::Duration::from_secs(20);
    pod
}

#[tokio::test(start_paused = true)]
async fn snapshot_that_has_become_too_old_is_replaced() {
    let env = TestEnv::new(CLUSTER);
    let pod = pod_with_slow_drain(&env).await;
    let mut is_replaced = false;
    let ending =
        pod.run(|event| is_replaced |= note(event).is_some_and(|text| text.starts_with("took a new"))).await;
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert!(is_replaced && backups_on(&env, "cp-3").len() == 2);
}

#[tokio::test(start_paused = true)]
async fn nightly_job_without_storage_refuses_a_roll_of_the_control_plane_alone() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 2\n").via_pod();
    env.sim.host("cp-1").unwrap().update_faults(|host| host.reboot_required = true);
    let mut job = TestJob::scheduled(&env, "monday", "roll --all --if-needed");
    let ending = pod_without_volume(&mut job, "worker-2").await.run(|_| {}).await;
    assert_eq!((ending.exit, reboots(&env, ["cp-1"])), (Exit::Findings, [0]), "{}", ending.summary);
}

#[tokio::test(start_paused = true)]
async fn old_snapshot_that_cannot_be_replaced_prevents_the_reboot() {
    let env = TestEnv::new(CLUSTER);
    let pod = pod_with_slow_drain(&env).await;
    let directory = &pod.runner.backends.settings.snapshot_dir;
    let lose_directory = |_: &_| {
        if directory.is_dir() && env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true) {
            std::fs::remove_dir_all(directory).unwrap();
            std::fs::write(directory, "").unwrap();
        }
    };
    let ending = pod.run(lose_directory).await;
    assert!(ending.exit != Exit::Done && reboots(&env, ["cp-2"]) == [0], "{}", ending.summary);
}
