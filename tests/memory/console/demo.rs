//! The demo's three jobs and its problems, from the first screen at 80x24.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::domain::RunState;
use pitstop_testkit::console::{ConsoleDriver, with_demo};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const JOB_TIME: Duration = Duration::from_mins(3);

/// Waits for `text`, in virtual time, and then until a confirmation is armed.
async fn see(console: &mut ConsoleDriver, text: &str, seconds: u64) -> String {
    let shown = timeout(Duration::from_secs(seconds), console.wait_for(text)).await;
    assert!(shown.is_ok(), "{text:?} is not shown:\n{}", console.wait_for("").await);
    sleep(Duration::from_secs(1)).await;
    console.wait_for("").await
}

async fn press(console: &ConsoleDriver, code: KeyCode) {
    console.press(code, KeyModifiers::NONE).await;
    sleep(Duration::from_secs(1)).await;
}

#[test]
fn blocked_drain_and_update_need_no_restart() {
    let model = with_demo("default", async |console| {
        see(console, "8 Resolve", 10).await;
        let start = Instant::now();
        console.type_text("8").await;
        see(console, "B resolve", 60).await;

        console.type_text("B").await;
        see(console, "Recommended", 10).await;
        console.type_line("").await;
        let screen = see(console, "surge?", 5).await;
        assert!(screen.contains("y apply"), "{screen}");
        console.type_text("y").await;
        see(console, "drain done", 120).await;
        see(console, "U uncordon", 60).await;
        assert!(start.elapsed() < JOB_TIME);

        console.type_text("U").await;
        see(console, "y uncordon", 5).await;
        console.type_text("y").await;
        see(console, "is schedulable", 10).await;
        sleep(Duration::from_secs(10)).await;

        console.type_text("7").await;
        let screen = see(console, "will block", 15).await;
        assert!(screen.contains("kured") && screen.contains("0 of 3"), "{screen}");
        assert!(!screen.contains("payments at the drain"), "a pod that blocks keeps serving:\n{screen}");
        see(console, "█ down", 60).await;
        let screen = see(console, "1 of 3", 90).await;
        assert!(!screen.contains("no estimate"), "{screen}");

        see(console, "Update stuck", 180).await;
        console.type_text("B").await;
        see(console, "Recommended", 10).await;
        console.type_line("").await;
        see(console, "surge?", 5).await;
        console.type_text("y").await;
        let screen = see(console, "resolve done", 60).await;
        assert!(!screen.contains("U uncordon"), "the cordon is kured's:\n{screen}");
        press(console, KeyCode::Esc).await;
        see(console, "workers 2/3", 2).await;

        console.type_text(":").await;
        let node = screen.split_whitespace().find(|word| word.starts_with("worker-")).expect("a node");
        console.type_line(&format!("uncordon {}", node.trim_end_matches(':'))).await;
        see(console, "kured is working on", 5).await;
        press(console, KeyCode::Esc).await;
        see(console, "complete", 180).await;
        console.hang_up();
    });

    assert!(model.runs.iter().all(|run| run.state == RunState::Done));
    assert!(model.watch.update.has_succeeded());
    assert_eq!(model.known.cluster.nodes.values().filter(|row| row.kernel == "6.8.0-101-generic").count(), 3);
}

#[test]
fn scenario_with_an_update_offers_to_start_that_one() {
    with_demo("roll-stuck", async |console| {
        let screen = see(console, "the scenario's update", 5).await;
        assert!(!screen.contains("8 Resolve"), "{screen}");
        console.type_text("7").await;
        see(console, "B resolve", 10).await;
        console.hang_up();
    });
}

#[test]
fn each_problem_opens_its_own_evidence() {
    let cases: [(&str, &[&str]); 4] = [
        ("worker-1 down", &["Node worker-1, read", "NodeStatusUnknown", ":replace worker-1"]),
        ("etcd on cp-3", &["End of the log of etcd", "The same as on cp-1, cp-2", "etcd member"]),
        ("kube-scheduler is missing", &["End of the log of kubelet on cp-2", "The same as on cp-1, cp-3"]),
        ("kube-system/metrics-server", &["before its last exit", "What changed", "ContainersReady"]),
    ];

    with_demo("ailing", async |console| {
        see(console, "! Find the cause", 30).await;
        sleep(Duration::from_secs(20)).await;
        console.type_text("!").await;

        for (problem, evidence) in cases {
            console.type_text("g").await;
            for moves in 0.. {
                let screen = see(console, "Enter evidence", 5).await;
                assert!(moves < 10 && !screen.contains("kubectl"), "{screen}");
                if screen.lines().any(|line| line.contains('▸') && line.contains(problem)) {
                    break;
                }
                press(console, KeyCode::Down).await;
            }

            press(console, KeyCode::Enter).await;
            see(console, "loaded", 10).await;
            press(console, KeyCode::Char('c')).await;
            let page = console.copied.lock().unwrap().pop().expect("the page");
            assert!(evidence.iter().all(|text| page.contains(text)), "{evidence:?}:\n{page}");
            press(console, KeyCode::Esc).await;
        }

        console.type_text("d").await;
        see(console, "Pod kube-system/metrics-server", 5).await;
        console.hang_up();
    });
}

#[test]
fn reboot_dialog_has_the_worst_answer_first_and_lists_its_checks() {
    let size = "size = { control_planes = 3, workers = 1 }\n";
    let cases = [
        ("", ["✓ Quorum holds", "✓ Next boot: no fault found", "✓ This drain will finish"]),
        (
            "node = [{ name = 'cp-1', control_plane = true, host = { disabled = 'kubelet' } }]",
            ["✗ cp-1 would not come back", "✓ Quorum holds", "? Drain: no PDB"],
        ),
        (
            "node = [{ name = 'cp-3', control_plane = true, etcd = { lag = 6000 } }]",
            ["✗ Quorum is at risk", "? Drain", "cannot start"],
        ),
    ];

    for (fault, answers) in cases {
        pitstop_testkit::console::with_console_sized(
            (80, 24),
            &format!("{size}{fault}"),
            async |console, _| {
                see(console, "leader", 60).await;
                console.type_line(":reboot cp-1").await;
                let screen = see(console, answers[2], 90).await;
                let positions = answers.map(|answer| screen.find(answer));
                assert!(positions[0].is_some() && positions.is_sorted(), "{screen}");

                press(console, KeyCode::Tab).await;
                press(console, KeyCode::Char('c')).await;
                let page = console.copied.lock().unwrap().pop().expect("the page");
                assert!(
                    ["Not checked", "etcd-quorum", "next-boot"].iter().all(|text| page.contains(text)),
                    "{page}"
                );
                console.hang_up();
            },
        );
    }
}
