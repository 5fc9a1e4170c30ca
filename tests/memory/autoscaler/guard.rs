//! A node that is needed again is protected from its autoscaler.

use super::*;
use pitstop::sim::store::resources::NODES;

const GUARDS: [&str; 2] =
    ["cluster-autoscaler.kubernetes.io/scale-down-disabled", "karpenter.sh/do-not-disrupt"];
const LOCAL: &str = "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\nmemory = '7Gi'\n\
                     claim = true\nlocal = true\n";

/// Returns the guards that `worker-1` has, if it still exists.
fn guards(env: &TestEnv) -> Option<Vec<&'static str>> {
    let node = env.sim.store().get(&NODES, "", "worker-1")?;
    Some(GUARDS.into_iter().filter(|key| node["metadata"]["annotations"][key] == "true").collect())
}

fn request(kind: Kind) -> Request {
    Request::new(kind, vec!["worker-1".into()])
}

#[tokio::test(start_paused = true)]
async fn reboot_protects_a_node_that_someone_else_has_cordoned() {
    for kind in KINDS.map(Some).into_iter().chain([None]) {
        let keys = kind.map(|kind| format!("{kind}\nscale_down = '15s'\nscan = '2s'"));
        let env = cluster(keys.as_deref(), "").await;
        env.sim
            .store()
            .modify(&NODES, "", "worker-1", |it| it["spec"]["unschedulable"] = true.into())
            .unwrap();

        assert_eq!(with_yes(&env.backends, request(Kind::Reboot)).await, Exit::Done, "{kind:?}");
        let expected = if kind.is_some() { GUARDS.to_vec() } else { Vec::new() };
        assert_eq!((env.reboots("worker-1"), guards(&env)), (1, Some(expected)), "{kind:?}");

        assert_eq!(with_yes(&env.backends, request(Kind::Uncordon)).await, Exit::Done);
        assert_eq!(guards(&env), Some(Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn drain_protects_a_local_volume_until_the_uncordon() {
    for kind in KINDS {
        let env = cluster(Some(&format!("{kind}\nscale_down = '15s'\nscan = '2s'")), LOCAL).await;
        let annotate = |node: &mut Value| node["metadata"]["annotations"][GUARDS[0]] = "true".into();
        if kind == KINDS[1] {
            env.sim.store().modify(&NODES, "", "worker-1", annotate).unwrap();
        }

        assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
        sleep(Duration::from_mins(2)).await;
        assert_eq!(guards(&env), Some(GUARDS.to_vec()), "{kind}");

        assert_eq!(with_yes(&env.backends, request(Kind::Uncordon)).await, Exit::Done);
        let foreign = if kind == KINDS[1] { vec![GUARDS[0]] } else { Vec::new() };
        assert_eq!(guards(&env), Some(foreign), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_drains_leave_the_node_to_its_autoscaler() {
    for (autoscaler, workload) in [(Some(KINDS[0]), ""), (None, LOCAL)] {
        let env = cluster(autoscaler, workload).await;
        assert_eq!(with_yes(&env.backends, drain()).await, Exit::Done);
        assert_eq!(guards(&env), Some(Vec::new()));
    }
}
