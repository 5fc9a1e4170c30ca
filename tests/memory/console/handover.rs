//! Tests for handing a run over from one console to another.

use std::sync::Arc;

use futures::FutureExt;
use pitstop::engine::Backends;
use pitstop::tui::ConnectBackends;
use tokio::time::{Duration, Instant};

use super::{confirm_actions, is_cordoned, start_reboot};
use pitstop_testkit::console::{block_on_paused, run_console_sized};
use pitstop_testkit::env::TestEnv;

pub(super) fn connect(backends: Backends) -> ConnectBackends {
    Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed())
}

#[test]
fn colleague_resumes_a_run_that_was_handed_over_while_the_node_is_down() {
    block_on_paused(async {
        let env = TestEnv::new("[timings]\nboot = \"3m\"\n");
        let (mut bob, bobs_dir) = (env.backends.clone(), env.dir.path().join("bob"));
        bob.settings.holder = "bob@laptop".to_owned();
        bob.settings.state_dir.clone_from(&bobs_dir);

        let first =
            run_console_sized((80, 24), connect(env.backends.clone()), env.dir.path(), async |driver| {
                start_reboot(driver, "cp-2").await;
                confirm_actions(driver, 0..4).await;
                tokio::time::sleep(Duration::from_secs(40)).await;
                let requested = Instant::now();
                driver.type_line(":handover").await;
                let screen = driver.wait_for("Run handed over").await;
                assert!(requested.elapsed() < Duration::from_secs(5), "{:?}", requested.elapsed());
                assert!(screen.contains("pitstop runs resume reboot-cp-2-"), "{screen}");
                driver.type_text("q").await;
                let screen = driver.wait_for("Handed over: pitstop runs resume").await;
                assert!(!screen.contains("left behind"), "{screen}");
                driver.type_text("q").await;
            });

        let second = run_console_sized((80, 24), connect(bob), &bobs_dir, async |driver| {
            driver.wait_for("Reboot of cp-2 was handed over by").await;
            driver.type_text("l").await;
            let page = driver.wait_for("N resume").await;
            assert!(!page.contains("adopt") && !page.contains("C clear"), "{page}");
            driver.type_text("N").await;
            driver.wait_for_dialog("Enter resume").await;
            driver.type_line("cp-2").await;
            confirm_actions(driver, 4..5).await;
            driver.wait_for("reboot done in").await;
            driver.type_text("q").await;
        });

        tokio::join!(Box::pin(first), Box::pin(second));
        assert_eq!(env.sim.machine("cp-2").expect("a machine").reboots(), 1);
        assert!(!is_cordoned(&env, "cp-2"));
    });
}
