//! The first screen on clusters whose control plane is managed, or that have no etcd.

use futures::FutureExt as _;
use pitstop::backend::etcd::{Etcd, EtcdOptions};
use pitstop::console::Model;
use pitstop::console::status::no_etcd::NoEtcd;
use pitstop::domain::Level;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::console::{ConsoleDriver, block_on_paused, run_console_sized, with_console_sized};
use pitstop_testkit::env::{TestEnv, sim_dialer};
use std::sync::Arc;

/// Describes 60 nodes as EKS has them. A PDB blocks the last, which is not on the first screen.
fn eks() -> String {
    let name = |number: usize| format!("ip-172-31-{number}-100.eu-west-1.compute.internal");
    let mut scenario = "size = { control_planes = 1, workers = 0 }\n".to_owned();
    for number in 1..=60 {
        let pool = if number == 60 { "data" } else { "general" };
        let zone = ["a", "b", "c"][number % 3];
        scenario += &format!(
            "[[node]]\nname = '{}'\nversion = 'v1.34.2-eks-7f9249a'\nlabels = {{ \
             'eks.amazonaws.com/nodegroup' = '{pool}', 'topology.kubernetes.io/zone' = 'eu-west-1{zone}' }}\n",
            name(number)
        );
    }
    scenario
        + "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'ledger'\n\
           node_selector = { 'eks.amazonaws.com/nodegroup' = 'data' }\nbudget = { min_available = 1 }\n"
}

/// Removes the Node of the control plane and its pods, which a provider does not show.
fn hide_control_plane(env: &mut TestEnv) {
    env.auditor = None;
    let store = env.sim.store();
    store.remove(&NODES, "", "cp-1").expect("the node");
    for pod in store.list(&PODS, None).iter().filter(|pod| pod["spec"]["nodeName"] == "cp-1") {
        let field = |name: &str| pod["metadata"][name].as_str().expect("text");
        store.remove(&PODS, field("namespace"), field("name")).expect("the pod");
    }
}

/// Opens a console whose configuration does not mention etcd.
fn with_discovery(
    size: (u16, u16),
    scenario: &str,
    script: impl AsyncFnOnce(&mut ConsoleDriver, &TestEnv),
) -> Model {
    block_on_paused(async {
        let mut env = TestEnv::new(scenario);
        if scenario.contains("-eks-") {
            hide_control_plane(&mut env);
        }
        let mut backends = env.backends.clone();
        let etcd = Etcd::new(EtcdOptions::default(), sim_dialer(env.sim.clone()), None);
        backends.etcd = Some(etcd.with_port_forward(backends.cluster.clone()));
        let connect = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        run_console_sized(size, connect, env.dir.path(), async |console| {
            script(console, &env).await;
            console.hang_up();
        })
        .await
    })
}

#[test]
fn managed_etcd_takes_one_line_and_logs_nothing() {
    for size in [(80, 24), (160, 45)] {
        let model = with_discovery(size, &eks(), async |console, _| {
            let screen = console.wait_for("2 etcd EKS manages").await;
            let mut below = screen.lines().skip_while(|line| !line.contains("2 etcd")).skip(1);
            assert!(below.next().is_some_and(|line| line.contains("3 PDBs")), "{screen}");
        });
        let is_noise =
            |line: &pitstop::domain::LogLine| line.level > Level::Info || line.text.contains("etcd");
        assert!(!model.log.iter().any(|(_, line)| is_noise(line)), "{:?}", model.log);
    }
}

#[test]
fn etcd_that_cannot_be_read_stays_unknown() {
    let talos = "size = { control_planes = 1, workers = 1 }\ncluster = { os = 'Talos (v1.9.1)' }\n\
        node = [{ name = 'cp-1', without = ['etcd'] }]\n";
    let model = with_discovery((160, 45), talos, async |console, _| {
        console.wait_for("unavailable:").await;
        console.wait_for("etcd unknown").await;
    });
    assert_eq!(NoEtcd::of(&model), None);
}

#[test]
fn server_of_another_datastore_has_no_unknown_member() {
    let k3s = "size = { control_planes = 1, workers = 1 }\ncluster = { version = 'v1.33.1+k3s1' }\n\
        node = [{ name = 'cp-1', without = ['etcd'] }]\n";
    with_discovery((160, 45), k3s, async |console, _| {
        console.wait_for("2 etcd no node runs etcd").await;
        let screen = console.wait_for("pod moves").await;
        assert!(!screen.contains("etcd unknown") && !screen.contains("ETCD"), "{screen}");
    });
}

#[test]
fn table_shows_pool_zone_and_version_instead_of_the_domain() {
    for size in [(80, 24), (160, 45)] {
        with_discovery(size, &eks(), async |console, _| {
            console.wait_for("2 etcd EKS manages").await;
            let screen = console.wait_for("to move").await;
            let row = screen.lines().find(|line| line.contains("ip-172-31-3-100")).expect("a row");
            let cells: Vec<&str> = row.split_whitespace().skip(1).take(6).collect();
            assert_eq!(cells, ["ip-172-31-3-100", "●", "Ready", "general", "1a", "v1.34.2"], "{screen}");
            assert!(!screen.contains("ROLES") && !screen.contains("BOOTED"), "{screen}");
        });
    }
}

#[test]
fn title_counts_a_blocked_node_that_is_off_the_screen_and_leads_to_its_pdb() {
    with_discovery((80, 24), &eks(), async |console, _| {
        let screen = console.wait_for("60 · 1 blocked").await;
        assert!(screen.contains("/blocked") && !screen.contains("ip-172-31-60-100"), "{screen}");

        console.type_line("/blocked").await;
        console.wait_for("1 of 60").await;
        console.type_text("B").await;
        console.wait_for("PDB shop/ledger would block").await;
    });
}

#[test]
fn title_of_a_large_cluster_claims_only_what_was_forecast() {
    let pinned = |node: &str| {
        format!(
            "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'on-{node}'\n\
             node_selector = {{ 'kubernetes.io/hostname' = '{node}' }}\nbudget = {{ min_available = 1 }}\n"
        )
    };
    let scenario = format!("size = {{ workers = 101 }}\n{}{}", pinned("worker-1"), pinned("worker-99"));
    with_console_sized((80, 24), &scenario, async |console, _| {
        console.wait_for("104 · at least 1 blocked").await;
        console.type_line("/blocked").await;
        console.wait_for("2 of 104 · 2 blocked").await;
        console.hang_up();
    });
}
