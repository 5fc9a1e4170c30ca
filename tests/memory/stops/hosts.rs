//! A host pod does not start.

use super::*;
use pitstop::sim::store::resources::PODS;

/// Reboots a worker through host pods, and gives each the `status`. Without one, deletes each.
async fn reboot_with_host_pod(status: Option<Value>) -> Stop {
    let env = TestEnv::new("minimal").via_pod();
    // This also keeps the kubelet from starting the pod.
    let intercept = async {
        let mut changes = tokio::time::interval(Duration::from_millis(50));
        loop {
            changes.tick().await;
            for pod in env.host_pods() {
                let name = pod["metadata"]["name"].as_str().expect("a name");
                match &status {
                    Some(status) if pod["status"] == *status => {}
                    Some(status) => {
                        let set = |pod: &mut Value| pod["status"] = status.clone();
                        env.sim.store().modify(&PODS, "kube-system", name, set).expect("the pod");
                    }
                    None => drop(env.sim.store().remove(&PODS, "kube-system", name)),
                }
            }
        }
    };

    let run = User::new(&env.backends).begin(&request(Kind::Reboot, NODE)).await;
    let (view, _) = tokio::select! { end = run.finish() => end, () = intercept => unreachable!() };
    assert_eq!((env.reboots(NODE), count_writes(&env, "create", "/eviction")), (0, 0));
    stop_of(&view)
}

#[tokio::test(start_paused = true)]
async fn host_pod_that_does_not_start_stops_the_run_before_its_drain() {
    let waiting = json!([{"name": "host", "state": {"waiting": {"reason": "ImagePullBackOff"}}}]);
    let statuses = [
        Some(json!({"phase": "Pending", "containerStatuses": waiting})),
        Some(json!({"phase": "Failed", "reason": "OutOfpods"})),
        Some(json!({"phase": "Failed", "reason": "Evicted"})),
        None,
    ];
    for status in statuses {
        let stop = reboot_with_host_pod(status.clone()).await;
        assert!(matches!(stop, Some((StepKind::Preflight, _))), "{status:?}: {stop:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn namespace_that_rejects_host_pods_refuses_the_run() {
    let env = TestEnv::new(
        "size = { control_planes = 1, workers = 2 }\n\
         webhook = [{ name = 'rules.example', message = 'no', matching = { verbs = ['create'], resource = 'pods' } }]\n",
    )
    .via_pod();
    if let Ok(run) = User::new(&env.backends).try_begin(&request(Kind::Reboot, NODE)).await {
        assert!(matches!(stop_of(&run.finish().await.0), Some((StepKind::Preflight, _))));
    }
    assert_eq!((env.reboots(NODE), env.host_pods().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn host_pod_that_its_kubelet_ignores_times_out() {
    let env = TestEnv::new("minimal").via_pod();
    let run = User::new(&env.backends).begin(&request(Kind::Reboot, NODE)).await;
    let hide_from_kubelet = async || {
        for pod in env.host_pods() {
            let hide = |pod: &mut Value| {
                (pod["spec"]["nodeName"], pod["spec"]["schedulerName"]) = (Value::Null, json!("none"));
            };
            env.sim
                .store()
                .modify(&PODS, "kube-system", pod["metadata"]["name"].as_str().expect("a name"), hide)
                .expect("the pod");
        }
    };
    assert_stop(&finish_despite(run, hide_from_kubelet).await, StepKind::Preflight, FailureKind::Timeout);
}
