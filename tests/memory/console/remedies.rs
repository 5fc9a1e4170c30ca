//! Tests for the remedies of a dead node and for the defragmentation dialog.

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS};

use pitstop_testkit::console::with_console_sized;

const DEAD_WORKER: &str = "[[node]]\nname = \"worker-2\"\nlost = \"2m\"\n\
    [[workload]]\nkind = \"StatefulSet\"\nnamespace = \"data\"\nname = \"db\"\nreplicas = 3\n";

#[test]
fn dead_node_offers_the_same_menu_for_enter_b_and_r() {
    with_console_sized((80, 24), DEAD_WORKER, async |driver, env| {
        driver.wait_for("Enter remedies").await;
        for key in [KeyCode::Enter, KeyCode::Char('B'), KeyCode::Char('R')] {
            driver.press(key, KeyModifiers::NONE).await;
            driver.wait_for("Remedies for worker-2").await;
            let menu = driver.wait_for("unavailable: the host is unreachable").await;
            assert!(
                ["power-cycle", "out-of-service", "replace"].iter().all(|name| menu.contains(name)),
                "{menu}"
            );
            driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
            driver.wait_until_gone("Remedies for").await;
        }

        driver.type_text("B5").await;
        driver.wait_for("Replace worker-2?").await;
        driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        driver.type_text("4").await;
        driver.wait_for_dialog("Mark worker-2 out of service now?").await;
        driver.type_line("worker-2").await;
        driver.wait_for("resolve done").await;

        let node = env.sim.store().get(&NODES, "", "worker-2").expect("the node");
        assert!(node["spec"]["taints"].to_string().contains("out-of-service"), "{node}");
        driver.hang_up();
    });
}

#[test]
fn defrag_dialog_shows_order_sizes_and_compaction() {
    with_console_sized((80, 24), "default", async |driver, _| {
        driver.wait_for("can lose 1").await;
        driver.type_line(":defrag").await;
        let screen = driver.wait_for("compaction").await;
        let position = |text: &str| screen.find(text).unwrap_or_else(|| panic!("{text}\n{screen}"));
        assert!(position("cp-1: ") < position("cp-2: ") && position("cp-3: ") < position("saving"));
        assert!(screen.contains("MiB to about"), "{screen}");
        driver.hang_up();
    });
}

#[test]
fn console_lists_every_pdb_that_blocks_another_tool() {
    let workload = |name: &str, budget: &str| {
        format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\n\
             node_selector = {{ 'kubernetes.io/hostname' = 'worker-1' }}\n{budget}\n"
        )
    };

    let scenario = ["a", "b", "c"].map(|name| workload(name, "budget = { min_available = 1 }")).concat();
    with_console_sized((160, 45), &scenario, async |driver, env| {
        let cordon = |node: &mut serde_json::Value| node["spec"]["unschedulable"] = true.into();
        env.sim.store().modify(&NODES, "", "worker-1", cordon).expect("the node");
        tokio::time::sleep(std::time::Duration::from_mins(1)).await;
        driver.type_text("B").await;
        driver.wait_for("(1 of 3)").await;
        driver.hang_up();
    });
}

#[test]
fn remedy_chosen_before_the_cordon_waits_for_it() {
    let scenario = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'app'\nport = 80\n\
                    budget = { min_available = 1 }\n";
    with_console_sized((160, 45), scenario, async |driver, env| {
        let pods = || env.sim.store().list(&PODS, Some("shop"));
        let node = pods()[0]["spec"]["nodeName"].as_str().expect("a node").to_owned();
        driver.wait_for("can lose 1").await;
        driver.type_line(&format!(":reboot {node}")).await;
        driver.wait_for_dialog("Enter start").await;
        driver.type_line(&node).await;
        driver.wait_for_dialog(&format!("Cordon {node}?")).await;
        driver.press(KeyCode::Esc, KeyModifiers::NONE).await;
        driver.type_text("B").await;
        driver.wait_for("surge +1").await;
        driver.press(KeyCode::Enter, KeyModifiers::NONE).await;
        driver.wait_for_dialog("shop/app: surge?").await;
        driver.type_text("y").await;
        tokio::time::sleep(std::time::Duration::from_mins(1)).await;
        assert!(pods().iter().all(|pod| pod["spec"]["nodeName"] == node));

        driver.type_text("N").await;
        driver.wait_for_dialog(&format!("Cordon {node}?")).await;
        driver.type_text("y").await;
        tokio::time::sleep(std::time::Duration::from_mins(2)).await;
        assert!(pods().iter().all(|pod| pod["spec"]["nodeName"] != node));
        driver.hang_up();
    });
}

#[test]
fn open_remedies_stay_with_their_node() {
    let scenario = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'app'\nreplicas = 2\n\
                    spread = true\nbudget = { min_available = 2 }\n";
    with_console_sized((80, 24), scenario, async |driver, env| {
        let store = env.sim.store();
        let pod = store.list(&PODS, Some("shop")).remove(0);
        let node = pod["spec"]["nodeName"].as_str().expect("a node");
        driver.wait_for(node).await;
        store.modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = true.into()).expect("the node");
        driver.wait_for("B resolve").await;
        driver.type_text("B").await;
        driver.wait_for("Recommended").await;

        let name = pod["metadata"]["name"].as_str().expect("a name");
        store.delete(&PODS, "shop", name, &DeleteOptions::default()).expect("the pod");
        let screen = driver.wait_for(&format!("no longer blocks {node}")).await;
        assert!(!screen.contains("relax"), "{screen}");
        driver.hang_up();
    });
}

/// Applies "Resolve all" to a database with a PDB per rack. Asserts that it never lacks two of its six
/// members, and that `remaining` of them stay on the node.
fn resolve_all_racks(startup: &str, seconds: u32, remaining: usize) {
    let rack = |name| {
        format!(
            "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'db'\nname = '{name}'\nreplicas = 3\n\
             ready = '{startup}'\nbudget = {{ max_unavailable = 0 }}\n"
        )
    };
    let scenario = format!("size = {{ control_planes = 1, workers = 3 }}\n{}{}", rack("a"), rack("b"));
    let is_ready = |pod: &serde_json::Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        pod["metadata"]["deletionTimestamp"].is_null()
            && conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    };

    with_console_sized((80, 24), &scenario, async |driver, env| {
        let store = env.sim.store();
        driver.wait_for("worker-1").await;
        store
            .modify(&NODES, "", "worker-1", |node| node["spec"]["unschedulable"] = true.into())
            .expect("the node");
        driver.wait_for("B resolve").await;
        driver.type_text("B").await;
        driver.wait_for("Recommended").await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        driver.type_text("a").await;
        driver.wait_for_dialog("Resolve 2 blocking PDBs").await;
        driver.type_line("2").await;

        let pods = || store.list(&PODS, Some("db"));
        for _ in 0..seconds {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            assert!(pods().iter().filter(|pod| is_ready(pod)).count() >= 5);
        }
        assert_eq!(pods().iter().filter(|pod| pod["spec"]["nodeName"] == "worker-1").count(), remaining);
        driver.hang_up();
    });
}

#[test]
fn resolve_all_relaxes_one_pdb_at_a_time() {
    resolve_all_racks("20s", 90, 0);
}

#[test]
fn resolve_all_stops_if_the_first_pdb_does_not_recover() {
    resolve_all_racks("10m", 340, 1);
}
