//! The exit codes and output of `check`, `plan` and `--dry-run` when a run would be refused.

use pitstop_testkit::served::ServedCluster;
use serde_json::Value;

/// Returns the exit code and the standard output.
fn run(served: &ServedCluster, args: &str) -> (i32, String) {
    let output = served.command().args(args.split(' ')).output().expect("pitstop runs");
    (output.status.code().expect("an exit code"), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Joins the lines of wrapped text.
fn unwrapped(output: &str) -> String {
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn serve(scenario: &str) -> ServedCluster {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("scenario.toml");
    std::fs::write(&file, scenario).expect("a file");
    ServedCluster::start(file.to_str().expect("a path"))
}

#[test]
fn host_that_limited_sudo_leaves_unchecked_is_a_warning_in_json() {
    let served = serve("[[node]]\nname = 'worker-2'\nhost = { sudo = 'reboot-only' }\n");
    let (code, output) = run(&served, "check --hosts -o json");
    let report: Value = serde_json::from_str(&output).expect("JSON");

    let warnings = report["warnings"].to_string();
    assert!(code == 0 && warnings.contains("next boot of worker-2: not checked"), "{output}");
}

#[test]
fn missing_sudo_is_reported_by_check_plan_and_run() {
    let served = serve("[[node]]\nname = 'worker-2'\nhost = { sudo = 'password' }\n");
    let (code, output) = run(&served, "check");
    assert!(code == 0 && output.contains("not checked: SSH and sudo"), "{output}");

    for args in
        ["check --hosts", "plan reboot worker-2", "reboot worker-2 --dry-run", "reboot worker-2 --yes"]
    {
        let (code, output) = run(&served, args);
        assert!(
            code == 2 && unwrapped(&output).contains("could not verify sudo permission"),
            "{args}: {output}"
        );
    }

    let page: Value = serde_json::from_str(&run(&served, "plan reboot worker-2 -o json").1).expect("JSON");
    assert_eq!(page["result"], "refused");
    assert!(page["confirm"].is_null() && page["denied"]["message"].is_string(), "{page}");
    let (code, output) = run(&served, "plan reboot worker-1");
    assert_eq!((code, output.lines().next()), (0, Some("result: ready to start")), "{output}");
}

#[test]
fn roll_plan_lists_lost_data_and_downtime() {
    let served = serve(
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'lab'\nname = 'cache'\nreplicas = 3\nempty_dir = true\n\
         [[workload]]\nkind = 'StatefulSet'\nnamespace = 'lab'\nname = 'db'\nreplicas = 3\nclaim = true\nlocal = true\n",
    );
    let (code, output) = run(&served, "plan roll worker-1 worker-2 --delete-emptydir-data");
    assert!(code == 0 && unwrapped(&output).contains("Erases") && output.contains("lab/db"), "{output}");
}

#[test]
fn move_needs_an_existing_context() {
    let served = ServedCluster::start("default");
    let (code, output) = run(&served, "plan move nope");
    assert!(code == 2 && output.contains("context nope not found"), "{output}");
    assert_eq!(run(&served, "plan move pitstop-sim-cp-1").0, 0);
}

#[test]
fn resolve_dry_run_predicts_the_chosen_remedy() {
    let served = serve(
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\nbudget = { min_available = 3 }\n",
    );
    let dry_run = |flags: &str| run(&served, &format!("run resolve shop/web --dry-run {flags}"));
    assert_eq!(dry_run("--remedy surge").0, 2, "no pod has to move");
    assert_eq!(run(&served, "cordon worker-1 --yes").0, 0);

    let (code, output) = dry_run("--remedy surge");
    assert_eq!((code, output.lines().next()), (0, Some("result: ready to start")), "{output}");

    for flags in ["--remedy delete-unready", "--remedy surge --read-only --strict"] {
        let (code, output) = dry_run(&format!("{flags} -o json"));
        let page: Value = serde_json::from_str(&output).expect("JSON");
        assert!(code == 2 && page["result"] == "refused" && page["remedies"].is_array(), "{output}");
    }
    assert_eq!(dry_run("--remedy surge --read-only").0, 0);
    assert_eq!(dry_run("-o json").0, 2);
}

#[test]
fn plan_repeats_identity_and_configuration_flags() {
    let served = ServedCluster::start("default");
    let (_, output) = run(&served, "plan power-off worker-1 --as operator --as-group ops");
    let undo = output.lines().find(|line| line.contains("power-cycle worker-1")).expect("an undo command");
    assert!(
        undo.contains("pitstop --as operator --as-group ops power-cycle worker-1 --kubeconfig "),
        "{output}"
    );
    assert!(
        undo.contains(&format!("--config {}", served.sim_dir().join("config.toml").display())),
        "{output}"
    );

    let (_, output) = run(&served, "plan cordon worker-1 --as operator");
    let kubectl = output.lines().find(|line| line.contains("kubectl --as operator ")).expect("a command");
    assert!(!kubectl.contains("--config"), "{output}");
}

#[test]
fn plan_does_not_wrap_a_command_in_a_reason() {
    let served = serve("[[node]]\nname = 'worker-2'\nhost = { half_configured = 'grub-pc' }\n");
    let (_, output) = run(&served, "plan reboot worker-2");
    assert!(output.contains("sudo dpkg --configure -a on the host, and sudo apt-get -f install"), "{output}");
}

#[test]
fn resolve_lists_blocks_and_takes_only_the_specified_node() {
    let served = serve(
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'web'\nreplicas = 3\nbudget = { min_available = 3 }\n",
    );
    let query = |args: &str| {
        let (code, output) = run(&served, &format!("{args} -o json"));
        (code, serde_json::from_str::<Value>(&output).expect("JSON"))
    };
    assert_eq!(run(&served, "resolve").0, 0);
    assert_eq!(run(&served, "cordon worker-1 worker-2 --yes").0, 0);
    let (code, list) = query("resolve");
    assert_eq!((code, list["blocks"].as_array().map(Vec::len)), (2, Some(2)));

    let (code, page) = query("resolve shop/web --node worker-2");
    assert!(code == 2 && page["node"] == "worker-2" && page["recommended"]["remedy"] == "surge", "{page}");
    assert_eq!(run(&served, "resolve shop/web --remedy surge --node worker-2 --yes").0, 0);
    assert_eq!(run(&served, "resolve --node worker-2").0, 0);
    assert_eq!(run(&served, "resolve --node worker-1").0, 2);
}

#[test]
fn roll_keeps_the_last_backend_of_the_api_endpoint_until_that_is_accepted() {
    let node = |name| format!("[[node]]\nname = '{name}'\nhost = {{ leaves_balancer_at_boot = true }}\n");
    let served = serve(&format!("[size]\nworkers = 1\n{}", ["cp-1", "cp-2", "cp-3"].map(node).concat()));
    let config = served.sim_dir().join("config.toml");
    let text = std::fs::read_to_string(&config).expect("the configuration");
    std::fs::write(&config, text.replace(".timing]\n", ".timing]\nverify = '15s'\n")).expect("written");

    let (code, output) = run(&served, "roll cp-1 cp-2 cp-3 --yes");
    assert!(code == 2 && output.contains("--accept api-backends"), "{output}");
    assert!(unwrapped(&output).contains("is the last that responds"), "{output}");

    let (code, output) = run(&served, "runs resume --yes --accept api-backends=planned");
    assert_eq!(code, 0, "{output}");
}
