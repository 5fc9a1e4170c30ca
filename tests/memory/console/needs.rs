//! Tests for the REBOOT column with host pods, and for rolling the nodes that it marks.

use futures::FutureExt as _;
use pitstop::tui::ConnectBackends;
use pitstop_testkit::console::{block_on_paused, run_console};
use pitstop_testkit::env::TestEnv;
use std::sync::Arc;

#[test]
fn host_pods_fill_the_column_after_a_confirmation_and_w_rolls_its_nodes() {
    block_on_paused(async {
        let env = TestEnv::new("default").via_pod();
        env.sim.host("worker-2").expect("a host").update_faults(|faults| faults.reboot_required = true);

        let backends = env.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| futures::future::ok(backends.clone()).boxed());
        let model = run_console(connect, env.dir.path(), async |driver| {
            driver.wait_for("worker-2").await;
            driver.type_text("W").await;
            driver.wait_for("press b to check").await;
            driver.type_text("b").await;
            driver.wait_for_dialog("Check for pending reboots on").await;
            assert!(env.host_pods().is_empty());

            driver.type_text("y").await;
            driver.wait_for("run done").await;
            driver.wait_for("REBOOT").await;
            assert!(env.host_pods().is_empty());

            driver.type_text("W").await;
            driver.wait_for_dialog("Reboot 1 node").await;
            driver.press(crossterm::event::KeyCode::Tab, crossterm::event::KeyModifiers::NONE).await;
            driver.wait_for("worker-2 --if-needed").await;
            driver.hang_up();
        })
        .await;

        let due: Vec<_> = model.known.reboot_needs.iter().filter(|(_, need)| need.is_due()).collect();
        assert!(matches!(&due[..], [(node, _)] if node.as_str() == "worker-2"), "{due:?}");
        assert_eq!(model.known.reboot_needs.len(), env.nodes().len());
    });
}
