//! The printed commands of each remedy are run in order, with kubectl.

use super::{Ended, SMALL, Site};
use std::process::Command;

const BLOCKED: &str = "budget = { min_available = 1 }";

/// Returns the names of the pods of `shop` on `node` that are not being deleted.
fn pods_on(site: &Site, node: &str) -> Vec<String> {
    let listed =
        shell(site, &format!("kubectl -n shop get pods --field-selector spec.nodeName={node} -o json"));
    let pods = listed.json()["items"].as_array().expect("a list").clone();
    let active = pods.iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
    active.map(|pod| pod["metadata"]["name"].to_string()).collect()
}

fn shell(site: &Site, script: &str) -> Ended {
    let mut command = Command::new("timeout");
    command.env("HOME", site.served.home()).env("KUBECONFIG", site.path("kubeconfig"));
    let ended = Ended::of(command.current_dir(site.served.home()).args(["120", "sh", "-ec", script]));
    assert_eq!(ended.code, 0, "{script}\n{ended:?}");
    ended
}

fn assert_commands_move_the_pod(remedy: &str, fields: &str) {
    let site = Site::new(&format!(
        "timings = {{ autoscale = '15s' }}\n{SMALL}[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\n\
         port = 80\n{fields}\n"
    ));
    let node = shell(&site, "kubectl -n shop get pods -o 'jsonpath={.items[0].spec.nodeName}'").stdout;
    site.kubectl(&format!("cordon {node}"));
    let specs = "kubectl -n shop get pdb,hpa -o 'jsonpath={.items[*].spec}'";
    let before = shell(&site, specs).stdout;

    let plan = site.run("plan resolve shop/web -o json").json();
    let offer = plan["remedies"].as_array().expect("a list").iter().find(|offer| offer["remedy"] == remedy);
    let commands = offer.unwrap_or_else(|| panic!("no {remedy} in {plan}"))["commands"].clone();
    let commands: Vec<String> = serde_json::from_value(commands).expect("commands");
    shell(&site, &commands.join("\n"));

    assert_eq!(pods_on(&site, &node), [""; 0], "{commands:#?}");
    assert_eq!(shell(&site, specs).stdout, before, "{commands:#?}");
}

#[test]
fn printed_surge_waits_for_the_autoscaler() {
    assert_commands_move_the_pod("surge", &format!("{BLOCKED}\nautoscale = {{ min = 1, max = 5 }}"));
}

#[test]
fn printed_commands_move_a_healthy_pod() {
    for remedy in ["surge", "restart", "relax", "delete-healthy", "disable-eviction", "delete-budget"] {
        assert_commands_move_the_pod(remedy, BLOCKED);
    }
}

#[test]
fn printed_commands_move_a_pod_that_crashes() {
    for remedy in ["allow-unhealthy", "delete-unready"] {
        assert_commands_move_the_pod(remedy, &format!("{BLOCKED}\ncrash = true"));
    }
}
