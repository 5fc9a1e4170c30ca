//! Every configured command reaches the run's cluster, has a bounded log, and ends with pitstop.

use super::{SMALL, Site};
use pitstop_testkit::require;
use pitstop_testkit::terminal::Terminal;
use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

/// Starts a cluster whose kubeconfig selects another one, where nothing listens.
fn two_clusters(scenario: &str) -> Site {
    let site = Site::new(scenario);
    site.kubectl("config set-cluster other --server https://127.0.0.1:9");
    site.kubectl("config set-context other --cluster other --user pitstop-sim-admin");
    site.kubectl("config use-context other");
    site
}

/// Returns a command that records what it received and which cluster kubectl selects, and then exits with
/// `status`.
fn witness(site: &Site, label: &str, status: u8) -> String {
    let cluster = "config view --minify -o jsonpath={.clusters[0].name}";
    let explicit = "--kubeconfig $KUBECONFIG --context {context}";
    let seen = site.path("seen");
    format!(
        "['sh', '-c', 'echo {label} {{context}} $(kubectl {cluster}) $(kubectl {explicit} {cluster}) {{node}} {{address}} >>{}; exit {status}']",
        seen.display()
    )
}

fn assert_witnesses(site: &Site, expected: &[&str]) {
    let seen = site.read("seen");
    let mut labels = BTreeSet::new();
    for line in seen.lines() {
        let (label, rest) = line.split_once(' ').expect("a label");
        assert!(rest.starts_with("pitstop-sim pitstop-sim pitstop-sim ") && !rest.contains('{'), "{line}");
        labels.insert(label);
    }
    assert_eq!(labels, expected.iter().copied().collect());
}

#[test]
fn every_kind_of_command_gets_the_cluster_of_the_run() {
    require!("kubectl");
    let site = two_clusters(SMALL);
    let keys = |names: &[&str]| -> String {
        names.iter().map(|name| format!("{name} = {}\n", witness(&site, name, 0))).collect()
    };
    let hooks = ["before", "after", "before_node", "after_node"];
    site.configure(&format!(
        "[[health_check]]\nname = 'db'\ncommand = {}\n[cluster.pitstop-sim.around]\n{}[cluster.pitstop-sim.command.swap]\n{}before = {}\n",
        witness(&site, "health", 0), keys(&hooks), keys(&["argv", "check"]), witness(&site, "guard", 0),
    ));
    let ended = site.run("--context pitstop-sim roll worker-1 --action command:swap --yes");
    assert_eq!(ended.code, 0, "{ended:?}");

    let bmc =
        "[cluster.pitstop-sim.bmc.worker-3]\nkind = 'redfish'\nhost = '127.0.0.1'\nport = 9\nuser = 'ops'";
    site.configure(&format!(
        "[cluster.pitstop-sim.reboot]\nexecutor = 'command'\ncommand = {}\n{bmc}\npassword_command = {}",
        witness(&site, "reboot", 1),
        witness(&site, "password", 1)
    ));
    site.run("--context pitstop-sim power-cycle worker-3 --yes");
    site.run("--context pitstop-sim reboot worker-2 --yes");

    site.replace_config(&site.original.replace(
        "access = \"direct\"",
        &format!("access = 'command'\ncommand = {}", witness(&site, "etcd", 1)),
    ));
    site.run("--context pitstop-sim check");
    assert_witnesses(
        &site,
        &[&hooks[..], &["health", "argv", "check", "guard", "reboot", "password", "etcd"]].concat(),
    );

    let site = two_clusters(
        &std::fs::read_to_string("tests/released/98f078c9/scenarios/lost-master.toml").expect("a scenario"),
    );
    let provisioner = site.original.lines().find(|line| line.contains("--replace")).expect("a command");
    let commands =
        format!("check = {}\ncommand = {}", witness(&site, "plan", 0), witness(&site, "provision", 1));
    site.replace_config(&site.original.replace(provisioner, &commands));
    let ended = site.run("--context pitstop-sim replace cp-2 --yes");
    assert_eq!(ended.code, 1, "{ended:?}");
    assert_witnesses(&site, &["plan", "provision"]);
}

#[test]
fn hook_of_a_killed_run_ends_before_the_abort_reverts_it() {
    let site = Site::new(SMALL);
    let log = site.path("log").display().to_string();
    let before =
        format!("trap \"sleep 2; echo ended >>{log}; exit\" TERM; echo started >>{log}; sleep 30 & wait");
    site.configure(&format!("[cluster.pitstop-sim.around]\nbefore = ['sh', '-c', '{before}']\nafter = ['sh', '-c', 'echo reverted >>{log}']"));

    let mut run = site.command("reboot worker-1 --yes").stdout(Stdio::null()).spawn().expect("pitstop runs");
    while site.read("log").is_empty() {
        assert!(run.try_wait().expect("a status").is_none());
        std::thread::sleep(Duration::from_millis(50));
    }
    run.kill().expect("a process");
    run.wait().expect("a status");
    site.run("runs abort reboot --yes");
    assert_eq!(site.read("log"), "started\nended\nreverted\n");
}

#[test]
fn long_output_keeps_only_its_start_and_end() {
    let site = Site::new(SMALL);
    site.configure("[cluster.pitstop-sim.around]\nbefore = ['seq', '-f', 'row-%.0f.', '10000']");
    assert_eq!(site.run("reboot worker-1 --yes").code, 0);
    let report = site.run("runs report");
    assert_eq!(
        ["row-1.", "row-5000.", "row-10000."].map(|row| report.stdout.contains(row)),
        [true, false, true]
    );
}

#[test]
fn hook_that_prompts_fails_with_the_cause() {
    let site = Site::new(SMALL);
    site.configure(
        "[cluster.pitstop-sim.around]\nbefore = ['sh', '-c', 'read answer </dev/tty']\ntimeout = '20s'",
    );
    let [kubeconfig, config] =
        ["kubeconfig", "config.toml"].map(|name| site.path(name).display().to_string());
    let args = ["--kubeconfig", &kubeconfig, "--config", &config, "reboot", "worker-1", "--yes"];
    let mut terminal = Terminal::start(site.served.home(), 160, 45, &args);
    assert_eq!(terminal.wait_for_exit(), 1);
    assert!(String::from_utf8_lossy(&terminal.raw_output()).contains("prompted on the terminal"));
}
