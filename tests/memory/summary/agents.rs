//! Which pods a plan and a result count as applications.

use super::{execute, repeatable_cluster};
use pitstop::domain::Exit;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn storage_daemon_of_the_node_is_neither_degraded_nor_down() {
    // The monitors are pinned too, but form one service.
    for (daemon, is_application) in [("osd", false), ("mon", true)] {
        let mut env = repeatable_cluster(&format!(
            "size = {{ control_planes = 1, workers = 2 }}\n[[workload]]\nkind = 'Deployment'\nnamespace = 'ceph'\n\
             name = 'rook-ceph-{daemon}'\nlabels = {{ rook_cluster = 'ceph' }}\n\
             node_selector = {{ 'kubernetes.io/hostname' = 'worker-1' }}"
        ));
        env.auditor = None;
        tokio::time::sleep(Duration::from_mins(1)).await;

        let (_, plan) = execute(&env, "drain worker-1 --dry-run").await;
        assert_eq!(plan.contains("ceph/rook"), is_application, "{plan}");
        let (exit, output) = execute(&env, "drain worker-1 --yes").await;
        assert_eq!(
            (exit, output.contains(&format!("{daemon} was down"))),
            (Exit::Done, is_application),
            "{output}"
        );
    }
}
