//! Checks, hooks, and patch and reboot commands run as written. One that never ran is not a success.

use super::{SMALL, Site};

fn health_check(command: &str) -> String {
    format!("[[health_check]]\nname = 'db'\ntimeout = '1s'\ncommand = {command}\n")
}

fn verdict(site: &Site) -> String {
    let page = site.run("check -o json").json();
    let gate = page["gates"].as_array().expect("gates").iter().find(|gate| gate["name"] == "health:db");
    gate.expect("the check")["verdict"].as_str().expect("a verdict").to_owned()
}

#[test]
fn check_written_as_one_string_stops_the_run() {
    let site = Site::new(SMALL);
    site.configure(&health_check("['kubectl wait --for=condition=Ready cluster/orders']"));
    let ended = site.refuses("reboot worker-1 --yes");
    assert!(!ended.mentions("planted") && ended.mentions("each argument"), "{ended:?}");
    assert_eq!(verdict(&site), "unknown");
}

#[test]
fn checks_and_hooks_receive_the_kubeconfig_and_nothing_else() {
    let site = Site::new(SMALL);
    // `env` would take a program with `=` in its name for a variable.
    let program = site.path("a=b");
    let seen = site.path("seen");
    std::os::unix::fs::symlink("/bin/sh", &program).expect("a link");

    let command = |label: &str| {
        format!(
            "['{}', '-c', 'echo {label} {{context}} $(grep -c current-context $KUBECONFIG) >>{}']",
            program.display(),
            seen.display()
        )
    };

    let hook = format!("[cluster.pitstop-sim.around]\nbefore_node = {}\n", command("hook"));
    site.configure(&(health_check(&command("check")) + &hook));
    assert_eq!(site.run("reboot worker-1 --yes").code, 0);

    let seen = std::fs::read_to_string(seen).expect("the commands ran");
    for label in ["check", "hook"] {
        let line = format!("{label} pitstop-sim 1");
        assert!(seen.lines().any(|own| own == line), "{seen}");
    }
}

#[test]
fn line_ends_do_not_change_a_result() {
    let site = Site::new(SMALL);
    for (test, expected) in [("-e /nonexistent", "failed"), ("-e /", "passed")] {
        let text = health_check(&format!("['sh', '-c', '''\ntest {test} &&\n  echo replicated\n''']"));
        for line_end in ["\n", "\r\n"] {
            site.replace_config(&format!("{text}{}", site.original).replace('\n', line_end));
            assert_eq!(verdict(&site), expected, "{line_end:?}");
        }
    }
}

#[test]
fn command_that_would_exit_0_without_running_stops_the_run() {
    let site = Site::new(SMALL);
    let table = |name: &str, keys: &str| format!("[cluster.pitstop-sim.{name}]\n{keys}\n");
    for text in [
        health_check("['sh', '-c', 'test', '-e', '/nonexistent']"),
        health_check("['sh', '-c', 'true', '--wait']"),
        health_check("['env', 'LC_ALL=C false']"),
        health_check("['true', '&&', 'false']"),
        health_check("['sh', '-c', '# false']"),
        table("around", "before = ['sh']"),
        health_check("['bash', '-c', 'set -e', 'test -e /absent']"),
        table("around", "after_node = ['/bin/sh', '-ec', '']"),
        table("reboot", "patch = ['sudo', '-n', 'env', 'DEBIAN_FRONTEND=noninteractive apt-get -y upgrade']"),
        table("reboot", "executor = 'command'"),
    ] {
        site.configure(&text);
        let ended = site.refuses("reboot worker-1 --yes");
        assert!(ended.code == 2 && ended.mentions("would not run as written"), "{text}: {ended:?}");
    }
}

#[test]
fn shell_variable_named_like_a_placeholder_keeps_its_meaning() {
    let site = Site::new(SMALL);
    site.configure(&health_check("['sh', '-c', 'node=db2; test ${node} != db2']"));
    assert_eq!(verdict(&site), "failed");
}

#[test]
fn suspicious_command_runs_with_at_most_a_warning() {
    let site = Site::new(SMALL);
    for (command, warnings) in [
        ("['awk', '-F', '|', 'BEGIN { exit 0 }']", 0),
        ("['echo', '{{ node }}']", 0),
        ("['echo', 'f\"{NODE}\"']", 1),
        ("['echo', '{hostname}']", 1),
        ("['echo', ';', 'false']", 1),
    ] {
        site.configure(&health_check(command));
        let ended = site.run("check -o json");
        assert_eq!(
            (ended.code, ended.json()["warnings"].as_array().map(Vec::len)),
            (0, Some(warnings)),
            "{command}"
        );
    }
}
