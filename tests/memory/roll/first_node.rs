//! Only a node that follows another drain waits for its PDBs to recover from that.

use pitstop::domain::{Kind, Request};
use pitstop::sim::Action;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn blocked_node_is_rechecked_only_after_another_drain_and_while_a_pod_moves() {
    for (blocked, is_moving, is_rechecked) in
        [("worker-1", true, false), ("worker-2", false, false), ("worker-2", true, true)]
    {
        // The replacement of the first replica has no node, so waiting may help the second.
        let env = TestEnv::new(&format!(
            "size = {{ control_planes = 1, workers = 2 }}\n\
             [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 2\n\
             node_selector = {{ 'kubernetes.io/hostname' = '{blocked}' }}\nbudget = {{ max_unavailable = 1 }}\n\
             [[workload]]\nkind = 'Deployment'\nnamespace = 'ops'\nname = 'slow'\nstop = '1h'\ngrace = 3600\n\
             tolerate_control_plane = true\nnode_selector = {{ 'kubernetes.io/hostname' = 'cp-1' }}\n"
        ));
        if is_moving {
            env.sim.act(Action::DeletePod { namespace: "ops".into(), name: "slow*".into() }).await;
            tokio::time::sleep(Duration::from_secs(20)).await;
        }
        let nodes = vec!["worker-1".into(), "worker-2".into()];
        let request = Request { roll: Some(Box::default()), ..Request::new(Kind::Roll, nodes) };
        let user = User::new(&env.backends).automatic(true).accepting(&["drain-blocked"]);
        let mut driver = user.begin(&request).await;
        driver.follow_for(Duration::from_mins(5)).await;

        let events = serde_json::to_string(&driver.events).unwrap();
        assert_eq!(events.contains("other nodes were just drained"), is_rechecked, "{blocked}");
        driver.run.cancel.cancel();
        driver.wait_for_end().await;
    }
}
