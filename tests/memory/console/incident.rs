//! The console during an incident. These tests read the screen, because what it states is the point.

use crossterm::event::{KeyCode, KeyModifiers};
use futures::FutureExt as _;
use pitstop::domain::{Kind, Request};
use pitstop::engine::{Backends, locate_etcd};
use pitstop_testkit::console::{
    ConsoleDriver, block_on_paused, run_console, with_console, with_console_sized,
};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::user::User;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

async fn expect_within(console: &mut ConsoleDriver, seconds: u64, text: &str) -> String {
    let shown = timeout(Duration::from_secs(seconds), console.wait_for(text)).await;
    let screen = console.wait_for("").await;
    assert!(shown.is_ok(), "{text:?} is not shown:\n{screen}");
    screen
}

async fn open(env: &TestEnv, script: impl AsyncFnOnce(&mut ConsoleDriver)) {
    let backends: Backends = env.backends.clone();
    run_console(Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed()), env.dir.path(), script)
        .await;
}

#[test]
fn shows_why_a_node_is_not_back_outside_a_run() {
    for (node, cause) in [("cp-1", "-snapshot-cuont"), ("worker-1", "failed to load kubelet config")] {
        with_console_sized((80, 24), "bad-reboot", async |console, env| {
            console.wait_for("can lose 1").await;
            env.sim.machine(node).expect("a machine").reboot();
            expect_within(console, 80, "fails to start").await;
            console.type_text("!").await;
            expect_within(console, 2, cause).await;
            console.type_text("v").await;
            expect_within(console, 2, "read from the host").await;
            expect_within(console, 2, cause).await;
            console.hang_up();
        });
    }
}

#[test]
fn names_the_sudo_rule_that_reading_a_log_needs() {
    with_console(
        "[[node]]\nname = 'cp-1'\nhost = { sudo = 'reboot-only', breaks_at_boot = { component = 'kubelet' } }",
        async |console, env| {
            console.wait_for("can lose 1").await;
            env.sim.machine("cp-1").expect("a machine").reboot();
            expect_within(console, 80, "kubelet fails to start").await;
            console.type_text("!").await;
            expect_within(console, 2, "NOPASSWD").await;
            console.hang_up();
        },
    );
}

#[test]
fn opens_without_quorum() {
    block_on_paused(async {
        let env = TestEnv::new("");
        locate_etcd(&env.backends, &env.backends.cluster.list_nodes().await.expect("nodes")).await;
        for node in ["cp-2", "cp-3"] {
            env.sim.machine(node).expect("a machine").power_off();
        }

        sleep(Duration::from_secs(30)).await;
        open(&env, async |console| {
            expect_within(console, 40, "etcd has no quorum").await;
            assert!(!expect_within(console, 40, "worker-1").await.contains("● Ready"));
            console.type_text("!").await;
            expect_within(console, 2, "plan restore").await;
            console.hang_up();
        })
        .await;
    });
}

#[test]
fn a_member_that_has_just_returned_stands_out() {
    with_console("", async |console, env| {
        console.wait_for("can lose 1").await;
        env.set_member_stopped("cp-3", true);
        expect_within(console, 20, "can lose 0").await;
        env.set_member_stopped("cp-3", false);
        assert!(expect_within(console, 20, "back for").await.contains('×'));
        console.hang_up();
    });
}

#[test]
fn filters_by_regular_expression() {
    with_console("", async |console, _| {
        console.wait_for("can lose 1").await;
        console.type_line("/worker-[12]").await;
        expect_within(console, 2, "Nodes  2 of").await;
        console.hang_up();
    });
}

#[test]
fn shows_and_opens_the_failed_run_of_a_colleague() {
    block_on_paused(async {
        let env = TestEnv::new("[[node]]\nname = 'worker-1'\nreboot = 'never-returns'");
        let mut theirs = env.backends.clone();
        theirs.settings.holder = "bob@laptop".into();
        theirs.settings.state_dir = env.dir.path().join("bob");
        theirs.settings.timing.boot_timeout = Duration::from_secs(10);

        let _run = User::new(&theirs).begin(&Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
        open(&env, async |console| {
            expect_within(console, 120, "failed at wait for Ready").await;
            console.type_text("5").await;
            expect_within(console, 2, "did not report a new boot ID").await;
            console.press(KeyCode::Esc, KeyModifiers::NONE).await;
            console.hang_up();
        })
        .await;
    });
}

#[test]
fn healthy_reboot_by_a_colleague_raises_no_alarm() {
    // The node returns at different times between two renewals of the lock.
    for boot in [5, 20, 30] {
        block_on_paused(async {
            let env = TestEnv::new(&format!("[timings]\nboot = '{boot}s'"));
            let mut theirs = env.backends.clone();
            theirs.settings.holder = "bob@laptop".into();
            theirs.settings.state_dir = env.dir.path().join("bob");

            open(&env, async |console| {
                console.wait_for("can lose 1").await;
                let run = User::new(&theirs).begin(&Request::new(Kind::Reboot, vec!["cp-2".into()])).await;
                let observe = async {
                    loop {
                        let screen = console.wait_for("").await;
                        assert!(!screen.contains("! details"), "{screen}");
                        sleep(Duration::from_millis(300)).await;
                    }
                };
                tokio::select! {
                    (view, _) = run.finish() => assert_eq!(view.state, pitstop::domain::RunState::Done),
                    () = observe => {}
                }
                console.hang_up();
            })
            .await;
        });
    }
}

#[test]
fn a_lost_zone_is_one_problem() {
    let lost =
        [3, 6, 9, 12].map(|number| format!("[[node]]\nname = 'worker-{number}'\nlost = '2m'\n")).concat();
    with_console(
        &format!("size = {{ control_planes = 1, workers = 12, zones = 3 }}\n{lost}"),
        async |console, _| {
            expect_within(console, 20, "4 of 12 workers are down, all of zone-c").await;
            console.hang_up();
        },
    );
}

#[test]
fn the_dialog_shows_what_waits_for_the_reboot() {
    let host = "{ deleted_file = '/etc/kubernetes/kubelet.conf', edited_file = '/usr/lib/systemd/system/containerd.service' }";
    with_console_sized(
        (80, 24),
        &format!("[[node]]\nname = 'worker-1'\nhost = {host}"),
        async |console, _| {
            console.wait_for("can lose 1").await;
            console.type_line(":reboot worker-1").await;
            assert!(
                expect_within(console, 20, "kubelet.conf is missing").await.contains("containerd.service")
            );
            console.hang_up();
        },
    );
}
