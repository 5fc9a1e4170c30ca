//! The first screen says what stands in the way of each node's maintenance.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::console::status::alarm::problems;
use pitstop::sim::store::resources::{NODES, POD_DISRUPTION_BUDGETS, PODS};
use pitstop_testkit::console::{ConsoleDriver, with_console_sized};
use std::time::Duration;
use tokio::time::sleep;

/// `first` and `second` run on worker-2, and their PDBs allow no eviction.
fn scenario() -> String {
    let workload = |name: &str| {
        format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\n\
             affinity = {{ 'kubernetes.io/hostname' = ['worker-2'] }}\nbudget = {{ min_available = 1 }}\n"
        )
    };
    format!("size = {{ control_planes = 3, workers = 3 }}\n{}{}", workload("first"), workload("second"))
}

fn node_rows(screen: &str) -> Vec<&str> {
    screen.lines().filter(|line| line.contains("Ready ")).collect()
}

async fn close(console: &mut ConsoleDriver) {
    console.press(KeyCode::Esc, KeyModifiers::NONE).await;
    sleep(Duration::from_secs(1)).await;
}

#[test]
fn blocked_node_is_no_problem_and_keeps_its_place() {
    let model = with_console_sized((80, 24), &scenario(), async |console, env| {
        let screen = console.wait_for("blocked by 2 PDBs").await;
        let rows = node_rows(&screen);
        assert!(rows.len() == 6 && rows[4].contains("worker-2") && rows[4].contains("blocked"), "{screen}");

        let store = env.sim.store();
        store.remove(&POD_DISRUPTION_BUDGETS, "shop", "first").expect("the PDB");
        console.wait_for("blocked by 1 PDB").await;
        console.hang_up();
    });
    assert_eq!(problems(&model), []);
}

#[test]
fn forecast_is_filtered_and_sorted() {
    with_console_sized((80, 24), &scenario(), async |console, _| {
        console.wait_for("blocked by 2 PDBs").await;
        console.type_line(":sort drain").await;
        let screen = console.wait_for("by drain").await;
        assert!(node_rows(&screen)[0].contains("worker-2"), "{screen}");

        for (filter, rows) in [("/drain:pdb", 1), ("/blocked", 1), ("/drain:clear", 5)] {
            console.type_line(filter).await;
            sleep(Duration::from_secs(1)).await;
            let screen = console.wait_for(filter).await;
            assert_eq!(node_rows(&screen).len(), rows, "{screen}");
            close(console).await;
        }
        console.hang_up();
    });
}

#[test]
fn b_opens_the_pdbs_of_the_selected_node_and_changes_nothing() {
    let model = with_console_sized((80, 24), &scenario(), async |console, env| {
        console.wait_for("blocked by 2 PDBs").await;
        console.type_text("jjjjB").await;
        console.wait_for("PDB shop/first would block a drain of worker-2 (1 of 2)").await;
        console.press(KeyCode::Tab, KeyModifiers::NONE).await;
        console.wait_for("PDB shop/second would block").await;

        console.wait_for("D drain first").await;
        console.type_text("6").await;
        console.wait_for("blocks no drain yet").await;
        close(console).await;
        console.type_text("D").await;
        console.wait_for("Drain worker-2?").await;

        let node = env.sim.store().get(&NODES, "", "worker-2").expect("the node");
        assert_ne!(node["spec"]["unschedulable"], true);
        console.hang_up();
    });
    assert!(model.runs.is_empty());
}

#[test]
fn peers_of_a_stopped_member_would_lose_the_quorum() {
    with_console_sized((80, 24), "one-member-down", async |console, _| {
        let screen = console.wait_for("reboot loses quorum").await;
        assert_eq!(screen.matches("reboot loses quorum").count(), 2, "{screen}");
        console.hang_up();
    });
}

#[test]
fn detail_pane_follows_the_selection() {
    with_console_sized((160, 45), &scenario(), async |console, _| {
        console.wait_for("blocked by 2 PDBs").await;
        console.type_text("jjjj").await;
        let screen = console.wait_for("Node worker-2").await;
        assert!(screen.contains("Blocked by 2 PDBs") && screen.contains("B remedies"), "{screen}");
        assert!(console.wait_for("of 8000m used").await.contains("of 8000m requested"));

        console.type_text("2").await;
        assert!(console.wait_for("etcd member").await.contains("database"));
        console.type_text("3").await;
        assert!(console.wait_for("PDB shop/first").await.contains("on worker-2: Ready"));
        console.hang_up();
    });
}

#[test]
fn dialog_knows_that_a_replacement_would_not_be_admitted() {
    let scenario = "size = { control_planes = 1, workers = 2 }\n\
        [[workload]]\nkind = 'Deployment'\nnamespace = 'policy'\nname = 'gate'\nport = 443\nwebhook = true\n";
    with_console_sized((120, 40), scenario, async |console, env| {
        console.wait_for("downtime for 1 app").await;
        let pods = env.sim.store().list(&PODS, Some("policy"));
        let node = pods[0]["spec"]["nodeName"].as_str().expect("a node");
        console.type_line(&format!(":drain {node}")).await;

        let screen = console.wait_for("would not start again").await;
        assert!(!screen.contains("will finish") && screen.contains("Type the node name"), "{screen}");
        console.hang_up();
    });
}

#[test]
fn dialog_leads_with_a_policy_that_denies_every_pod_and_starts_no_drain() {
    let scenario = "size = { control_planes = 1, workers = 2 }\n\
        [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 4\nbudget = { max_unavailable = 1 }\n\
        [[webhook]]\nname = 'registries'\npolicy = true\ncode = 403\nmessage = 'unknown registry'\n\
        matching = { verbs = ['create'], resource = 'pods' }\n";
    with_console_sized((120, 40), scenario, async |console, _| {
        console.wait_for("3 pods move").await;
        console.type_line(":drain worker-1").await;
        let screen = console.wait_for("no pod can be created: denied by policy registries").await;
        assert!(screen.contains("cannot drain now") && !screen.contains("by PDB"), "{screen}");
        console.hang_up();
    });
}

#[test]
fn forecast_stays_during_a_run_whose_pods_show_their_pdb() {
    let slow = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'slow'\nstop = '25s'\n\
        affinity = { 'kubernetes.io/hostname' = ['worker-1'] }\nbudget = { max_unavailable = 1 }\n";
    for size in [(80, 24), (120, 40), (160, 45)] {
        with_console_sized(size, &(scenario() + slow), async |console, _| {
            console.wait_for("blocked by 2 PDBs").await;
            console.type_line(":drain worker-1").await;
            console.wait_for_dialog("y drain").await;
            console.type_text("y").await;

            // The pinned pod leaves last.
            console.wait_for("1/2 pods").await;
            let screen = console.wait_for("◑ Terminating").await;
            let has_line = |first: &str, second: &str| {
                screen
                    .lines()
                    .any(|line| line.split_once(first).is_some_and(|(_, rest)| rest.contains(second)))
            };
            assert!(has_line("worker-2", "blocked by 2 PDB"), "{screen}");
            assert!(size.0 < 100 || has_line("Terminating", "shop/slow"), "{screen}");
            console.hang_up();
        });
    }
}

#[test]
fn enter_on_a_node_shows_its_forecast() {
    with_console_sized((80, 24), &scenario(), async |console, _| {
        console.wait_for("blocked by 2 PDBs").await;
        console.type_line("jjjj").await;
        console.wait_for("if drained  blocked by 2 PDBs (shop/first").await;
        console.hang_up();
    });
}
