//! The console at 80x24, with the names of a cloud cluster.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::domain::RunState;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop_testkit::console::{ConsoleDriver, run_console_sized, with_console_sized};
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const WORKER: &str = "gke-prod-europe-west4-spot-e2-std-4-0c5e77aa-6hm5";
const PDB: &str = "payments-production/checkout-orchestrator-api";

const OTHER_WORKER: &str = "gke-prod-europe-west4-spot-e2-std-4-0c5e77aa-9xq2";
const SMALL: &str = include_str!("long-names-small.toml");

/// Types into the console, and counts the keys.
struct Typist<'a> {
    console: &'a mut ConsoleDriver,
    env: &'a TestEnv,
    keys: usize,
}

impl Typist<'_> {
    async fn press(&mut self, keys: &str) {
        for key in keys.chars() {
            let code = match key {
                '\n' => KeyCode::Enter,
                '\x1b' => KeyCode::Esc,
                '\t' => KeyCode::Tab,
                other => KeyCode::Char(other),
            };
            self.console.press(code, KeyModifiers::NONE).await;
            self.keys += 1;
        }
    }

    async fn see(&mut self, text: &str) -> String {
        let shown = timeout(Duration::from_mins(3), self.console.wait_for(text)).await;
        assert!(shown.is_ok(), "{text:?} is not shown:\n{}", self.console.wait_for("").await);
        sleep(Duration::from_secs(1)).await;
        self.console.wait_for("").await
    }

    /// Asserts that a dialog shows its context and `essentials` without scrolling, and answers it with
    /// `keys`.
    async fn answer(&mut self, essentials: &[&str], keys: &str) {
        let screen = self.see(essentials[0]).await;
        let below_header =
            if screen.starts_with("\"╭") { &screen } else { screen.split_once('\n').expect("a header").1 };
        for text in essentials.iter().chain([&self.env.backends.settings.context.as_str(), &"Esc"]) {
            assert!(below_header.contains(text), "{text:?} is missing:\n{screen}");
        }
        assert!(!screen.contains("PgDn") && !screen.contains("not required"), "{screen}");
        let dialog = screen.rsplit_once('╭').expect("a dialog or the run pane").1;
        let dialog = dialog.split_once('╯').expect("its end").0;
        assert!(dialog.matches("will not finish").count() <= 1, "{screen}");
        assert!(!dialog.contains("for remedies"), "{screen}");
        self.press(keys).await;
    }
}

/// Runs `script`, and returns the states of its runs.
fn play(script: impl AsyncFnOnce(&mut Typist<'_>)) -> Vec<RunState> {
    play_in("long-names", script)
}

fn play_in(scenario: &str, script: impl AsyncFnOnce(&mut Typist<'_>)) -> Vec<RunState> {
    let model = with_console_sized((80, 24), scenario, async |console, env| {
        let mut user = Typist { console, env, keys: 0 };
        user.see("can lose").await;
        script(&mut user).await;
        console.hang_up();
    });
    model.runs.iter().map(|run| run.state).collect()
}

#[test]
fn blocked_drain_and_its_remedy_take_few_keys() {
    let states = play(async |user| {
        user.press("/6hm5\nD").await;
        user.answer(&["will not finish", WORKER, PDB, "short name: 6hm5", "Enter drain"], "6hm5\n").await;
        let screen = user.see("B resolve").await;
        assert!(screen.contains("checkout-orchestrator-api…"), "{screen}");

        user.press("B").await;
        user.see("Recommended").await;
        user.press("\n").await;
        user.answer(&["surge?", PDB, "6hm5"], "checkout\n").await;
        user.see("drain done").await;
        sleep(Duration::from_secs(30)).await;
        assert!(user.keys <= 23, "{}", user.keys);
    });
    assert_eq!(states, [RunState::Done; 2]);
}

#[test]
fn control_plane_reboot_takes_eleven_keys() {
    let states = play(async |user| {
        user.press("R").await;
        user.answer(
            &["checks passed", "control-plane-europe-west4-a-x7k2", "will finish", "Quorum holds"],
            "x7k2\n",
        )
        .await;
        for key in ["y snapshot", "y cordon", "y drain", "R reboot now", "y uncordon"] {
            user.answer(&[key, "x7k2"], &key[..1]).await;
        }
        user.see("reboot done").await;
        assert!(user.keys <= 11, "{}", user.keys);
    });
    assert_eq!(states, [RunState::Done]);
}

#[test]
fn other_confirmations_show_their_essentials() {
    play(async |user| {
        let dialogs: [(&str, &[&str], &str); 11] = [
            ("S", &["y snapshot"], "\x1b"),
            ("2D", &["Enter start", "Defragment"], "\x1b1"),
            ("/spot\ng   R", &["will not finish", "3 nodes", "6hm5", PDB], "\x1b\x1b\x1b"),
            ("/6hm5\nC", &["y cordon", WORKER], "y"),
            ("U", &["y uncordon", WORKER], "y"),
            ("R", &["will not finish", WORKER, PDB, "Enter start"], &format!("{WORKER}\n")),
            ("", &["y cordon", "6hm5", PDB], "\x1b"),
            ("A", &["automatically?", "y run", WORKER], "\x1b"),
            ("X", &["y abort", "6hm5"], "\x1b"),
            ("I", &["final check"], "\x1b"),
            ("q", &["Quit with", "6hm5"], "\x1b"),
        ];

        for (opening, essentials, closing) in dialogs {
            user.press(opening).await;
            user.answer(essentials, closing).await;
            sleep(Duration::from_secs(2)).await;
        }
    });
}

#[test]
fn cordon_leaves_the_panes_in_place() {
    let titles = |screen: &str| {
        ["1 Nodes", "2 etcd", "4 Log"].map(|title| screen.lines().position(|line| line.contains(title)))
    };
    play(async |user| {
        let before = user.see("").await;
        user.press("GC").await;
        user.answer(&["y cordon"], "y").await;
        assert_eq!(titles(&user.see("is cordoned").await), titles(&before));
    });
}

#[test]
fn upgrade_and_resolving_all_show_their_essentials() {
    play_in(SMALL, async |user| {
        user.press(&format!(":uncordon {OTHER_WORKER}\n")).await;
        user.answer(&["y uncordon"], "y").await;
        user.see("is schedulable").await;

        user.press(":upgrade v1.35.0\n").await;
        user.answer(&["checks passed", "5 nodes to v1.35.0", "will not finish", PDB, "Enter start"], "\x1b")
            .await;

        user.press(&format!(":drain {WORKER}\n")).await;
        user.answer(&["short name: 6hm5"], "6hm5\n").await;
        user.see("2 pods blocked").await;
        user.press("B").await;
        user.see("Recommended").await;
        user.press("a").await;
        user.answer(&["Resolve 2 blocking PDBs", "6hm5", PDB, "no downtime", "Enter apply"], "\x1b").await;
    });
}

#[test]
fn remedies_for_a_lost_node_show_their_essentials() {
    let node = "control-plane-europe-west4-b-m4qd";
    play_in(&SMALL.replace("m4qd\",", "m4qd\", lost = \"7m\","), async |user| {
        user.press(&format!(":replace {node}\n")).await;
        user.answer(&["checks passed", node, "removes its etcd member", "quorum", "Enter start"], "\x1b")
            .await;

        for command in ["power-cycle", "power-off"] {
            user.press(&format!(":{command} {node}\n")).await;
            user.answer(&["no BMC", node, "cannot"], "\x1b").await;
        }
    });
}

#[test]
fn accepting_a_check_shows_its_essentials() {
    play_in(&SMALL.replace("6hm5\"", "6hm5\", host = { disabled = \"kubelet\" }"), async |user| {
        user.press(&format!(":reboot {WORKER}\n")).await;
        user.answer(&["would not come back", WORKER, "kubelet", "Enter start"], "6hm5\n").await;
        user.see("T retry").await;

        user.press("O").await;
        user.answer(&["Enter accept", WORKER, "kubelet", "Reason"], "\x1b").await;
    });
}

#[test]
fn skipping_a_node_shows_its_essentials() {
    play_in(SMALL, async |user| {
        user.press(":upgrade v1.35.0\n").await;
        user.answer(&["checks passed"], "v1.35.0\n").await;
        user.answer(&["y snapshot"], "y").await;
        user.answer(&["y download"], "y").await;
        user.answer(&["m4qd now?"], "\x1bK").await;
        user.answer(&["y skip", "m4qd"], "\x1b").await;
    });
}

#[test]
fn resuming_shows_its_essentials() {
    play_in(SMALL, async |user| {
        user.press(&format!(":reboot {WORKER}\n")).await;
        user.answer(&["checks passed"], "6hm5\n").await;
        user.answer(&["y cordon"], "y").await;
        user.answer(&["y drain"], "\x1b:handover\n").await;
        user.see("Run handed over").await;

        let env = user.env;
        let dir = env.dir.path().join("bob");
        let mut colleague = env.backends.clone();
        colleague.settings.holder = "bob@laptop".to_owned();
        colleague.settings.state_dir.clone_from(&dir);

        let second =
            run_console_sized((80, 24), super::handover::connect(colleague), &dir, async |console| {
                let mut user = Typist { console, env, keys: 0 };
                user.see("was handed").await;
                user.press("l").await;
                user.see("N resume").await;
                user.press("N").await;
                user.answer(&["Enter resume", "6hm5", "cordoned"], "\x1b").await;
                console.hang_up();
            });
        Box::pin(second).await;
    });
}

#[test]
fn unknown_host_key_shows_its_essentials() {
    with_console_sized((80, 24), SMALL, async |console, env| {
        std::fs::write(env.dir.path().join("known_hosts"), "").expect("an empty known_hosts");
        let mut user = Typist { console, env, keys: 0 };
        user.see("SSH prompt: a").await;
        user.press("a").await;
        user.answer(&["Trust the host key", "SHA256:", OTHER_WORKER, "y trust"], "\x1b").await;
        console.hang_up();
    });
}

#[test]
fn retrying_shows_its_essentials() {
    play_in(SMALL, async |user| {
        user.press(&format!(":reboot {WORKER}\n")).await;
        user.answer(&["checks passed"], "6hm5\n").await;
        user.see("y cordon").await;
        let patches = RequestFilter {
            verbs: vec!["patch".into()],
            resource: Some("nodes".into()),
            ..RequestFilter::default()
        };
        user.env.sim.faults().add(Rule::always(patches, Effect::Forbid));
        user.press("y").await;
        user.see("T retry").await;

        user.press("T").await;
        user.answer(&["y retry", "6hm5", "failed"], "\x1b").await;
    });
}
