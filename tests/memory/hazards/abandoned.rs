//! Tests that a drain does not abandon marked work.

use super::*;
use crate::interrupted::repeated::with_yes;
use pitstop::domain::Exit;
use pitstop::domain::forecast::pod_wait::PodWait;
use pitstop::domain::run::roll::RollOptions;
use pitstop::sim::store::resources::NODES;

const MARK: &str = "'karpenter.sh/do-not-disrupt' = 'true'";

async fn with_job(mark: &str) -> TestEnv {
    let job = "[[workload]]\nkind = 'Job'\nnamespace = 'shop'\nname = 'train'";
    cluster_as(None, &format!("{job}\nannotations = {{ {mark} }}")).await
}

fn count_evictions_in_shop(env: &TestEnv) -> usize {
    let log = env.sim.store().audit_log();
    log.iter().filter(|entry| entry.path.contains("/shop/") && entry.path.ends_with("/eviction")).count()
}

#[tokio::test(start_paused = true)]
async fn waits_by_default_for_work_that_is_marked() {
    let unsafe_to_evict = "'cluster-autoscaler.kubernetes.io/safe-to-evict' = 'false'";
    let none = PodWait { selectors: vec!["none".to_owned()], timeout: Duration::from_hours(1) };
    let cases = [
        (MARK, None, true),
        (unsafe_to_evict, None, true),
        ("a = 'b'", None, false),
        (MARK, Some(none), false),
    ];
    for (mark, wait, is_awaited) in cases {
        let env = with_job(mark).await;
        let mut request = drain();
        request.drain.wait = wait;
        let finish = async {
            tokio::time::sleep(Duration::from_mins(40)).await;
            let evictions = count_evictions_in_shop(&env);
            let pod = env.sim.store().list(&PODS, Some("shop")).remove(0);
            let succeed = |pod: &mut Value| pod["status"]["phase"] = "Succeeded".into();
            env.sim
                .store()
                .modify(&PODS, "shop", pod["metadata"]["name"].as_str().unwrap(), succeed)
                .unwrap();
            evictions
        };
        let (exit, evictions) = tokio::join!(with_yes(&env.backends, request), finish);
        assert_eq!((exit, evictions), (Exit::Done, usize::from(!is_awaited)), "{mark}");
    }
}

#[tokio::test(start_paused = true)]
async fn unattended_roll_postpones_a_node_whose_work_does_not_finish() {
    let env = with_job(MARK).await;
    let roll = Some(Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    let mut request =
        Request { roll, ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()]) };
    request.drain.wait = Some(PodWait { selectors: Vec::new(), timeout: Duration::from_mins(2) });

    let meanwhile = async {
        while env.reboots("worker-2") == 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        env.sim.store().get(&NODES, "", "worker-1").unwrap()["spec"]["unschedulable"] == true
    };
    assert_eq!(tokio::join!(with_yes(&env.backends, request), meanwhile), (Exit::Findings, false));
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2"), count_evictions_in_shop(&env)), (0, 1, 0));
}
