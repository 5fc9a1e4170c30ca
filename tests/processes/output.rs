//! The default text output of runs, plans and `check`, in a pipe and on a terminal.

use pitstop_testkit::served::ServedCluster;
use pitstop_testkit::terminal::Terminal;

const BLOCKED: &str = "[[workload]]\nkind = 'Deployment'\nnamespace = 'lab'\nname = 'held'\nreplicas = 3\n\
                       budget = { max_unavailable = 0 }\n";

/// Returns the exit code, and stderr followed by stdout.
fn run_with(served: &ServedCluster, args: &str, die_at: &str) -> (Option<i32>, String) {
    let mut command = served.command();
    command.env("PATH", "/usr/bin:/bin").env("PITSTOP_DIE_AT", die_at).args(args.split(' '));
    let output = command.output().expect("pitstop runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned())
}

fn run(served: &ServedCluster, args: &str) -> (Option<i32>, String) {
    run_with(served, args, "")
}

fn serve(scenario: &str) -> ServedCluster {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("scenario.toml");
    std::fs::write(&file, scenario).expect("a file");
    ServedCluster::start(file.to_str().expect("a path"))
}

/// Starts the binary in a terminal of 24 rows.
fn open(served: &ServedCluster, columns: u16, args: &str) -> Terminal {
    let variable =
        |name: &str, file: &str| (name.to_owned(), served.sim_dir().join(file).display().to_string());
    let environment = [variable("KUBECONFIG", "kubeconfig"), variable("PITSTOP_CONFIG", "config.toml")];
    Terminal::start_with(served.home(), columns, 30, &args.split(' ').collect::<Vec<_>>(), &environment)
}

/// Returns the labels of the completed actions.
fn completed(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.strip_prefix("✓ ")?.split(' ').next()).collect()
}

const REBOOT_ACTIONS: [&str; 9] =
    ["Checks", "Snapshot", "Cordon", "Drain", "Reboot", "Verify", "Uncordon", "Workloads", "Reboot"];

#[test]
fn clean_reboot_prints_one_line_per_action() {
    let served = ServedCluster::start("default");
    let (code, output) = run(&served, "reboot cp-2 --yes");
    assert_eq!((code, completed(&output)), (Some(0), REBOOT_ACTIONS.to_vec()), "{output}");
    assert!(output.lines().count() <= 19 && !output.contains('\x1b'), "{output}");
    assert!(
        output.contains("Run ID     reboot-cp-2-") && output.contains("cp-2 is Ready and schedulable"),
        "{output}"
    );
    let (_, output) = run(&served, "reboot worker-1 --yes -v");
    assert!(output.contains("check host-identity passed"), "{output}");
}

#[test]
fn terminal_shows_the_summary_then_replaces_prompts_and_progress() {
    let served = ServedCluster::start("default");
    let mut terminal = open(&served, 80, "reboot cp-2");
    terminal.wait_until("the summary precedes the prompt", |screen| {
        let rows = ["Reboot cp-2 (control plane) in pitstop-sim", "Checks", "evicts ", "etcd  ", "Time"];
        screen.contains("Type cp-2 to continue:") && rows.iter().all(|row| screen.contains(row))
    });
    terminal.send_keys("cp-2\r");
    terminal.wait_for_text("q quit:");
    terminal.send_keys("a\r");
    assert_eq!(terminal.wait_for_exit(), 0);

    let has_spinner = |text: &str| text.contains(['◐', '◓', '◑', '◒']);
    assert!(has_spinner(&String::from_utf8_lossy(&terminal.raw_output())));

    terminal.wait_until("only the summary and the results remain", |screen| {
        screen.starts_with("Reboot cp-2")
            && screen.contains("Run ID")
            && screen.matches("Next boot").count() == 1
            && completed(screen) == REBOOT_ACTIONS
            && !has_spinner(screen)
            && !screen.contains("q quit")
    });
}

#[test]
fn blocked_drain_shows_the_pdb_the_remedy_and_what_remains() {
    let served = serve(BLOCKED);
    let terminal = open(&served, 80, "drain worker-1");
    terminal.wait_until("the summary names the PDB", |screen| {
        screen.contains("to continue:")
            && screen.contains("Blocked")
            && screen.contains("plan resolve lab/held")
    });
    drop(terminal);

    let (code, output) = run(&served, "drain worker-1 --yes --accept drain-blocked=test --timeout 3s");
    assert_ne!(code, Some(0), "{output}");

    for part in [
        "PDB lab/held blocks lab/held-",
        "pitstop plan resolve lab/held",
        "remaining: worker-1 is cordoned",
        "runs abort",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }

    let (_, output) = run(&served, "runs show");
    assert!(output.lines().any(|line| line.trim_start().starts_with("hint: ")), "{output}");
    let (code, output) = run(&served, "runs abort drain- --yes");
    assert!(code == Some(0) && output.starts_with("Abort the drain of worker-1"), "{output}");
    assert!(output.contains("✓ Undo       worker-1 is schedulable"), "{output}");
}

#[test]
fn roll_prints_one_result_per_node() {
    let served = ServedCluster::start("default");
    let (code, output) = run(&served, "roll worker-1 worker-2 --yes --canary-pause 0 --node-interval 0");
    let nodes: Vec<&str> =
        completed(&output).into_iter().filter(|label| label.starts_with("worker-")).collect();
    assert_eq!((code, nodes), (Some(0), vec!["worker-1", "worker-2"]), "{output}");
    assert!(output.contains("[2/2] rebooted") && !completed(&output).contains(&"Cordon"), "{output}");
}

#[test]
fn plan_leads_with_the_result_and_fits_the_terminal() {
    let served = ServedCluster::start("tight-budgets");
    for args in
        ["plan reboot cp-2", "plan reboot cp-2 -v", "plan roll --all", "plan drain worker-1", "plan defrag"]
    {
        let (_, output) = run(&served, args);
        assert!(output.starts_with("result: "), "{output}");
        // A command within a sentence is never split, and neither is a path.
        let is_unbreakable =
            |line: &str| line.contains("pitstop ") || line.contains("kubectl ") || line.contains("/sim/");
        let long = output
            .lines()
            .find(|line| line.chars().count() > 80 && (line.contains("$ ") || !is_unbreakable(line)));
        assert_eq!(long, None, "{args}");
    }

    let mut terminal = open(&served, 60, "plan reboot cp-2 --verbose");
    terminal.wait_for_exit();
    let output = String::from_utf8_lossy(&terminal.raw_output()).into_owned();
    let steps = output.lines().filter(|line| line.get(2..4) == Some(". "));
    assert!(steps.map(|line| line.chars().count()).max().is_some_and(|longest| longest <= 60), "{output}");

    let (_, output) = run(&served, "plan resolve billing/ledger");
    assert!(output.contains("remedies") && !output.contains("(D"), "{output}");
}

#[test]
fn check_reports_an_interrupted_reboot_as_one_finding() {
    let served = serve("[timings]\nboot = '1h'\n");
    let (code, output) = run_with(&served, "reboot cp-3 --yes", "step_started&\"step\":12");
    assert_eq!(code, None, "{output}");
    // The node is reported as down only after its grace period.
    let checks = std::iter::repeat_with(|| run(&served, "check")).take(30);
    let (code, output) =
        checks.into_iter().find(|(_, output)| output.contains("Ready is Unknown")).expect("a down node");
    assert!(code == Some(2) && output.contains("1 finding"), "{output}");
    assert!(
        output.contains("the reboot of cp-3 was interrupted") && output.contains("runs resume reboot-cp-3-"),
        "{output}"
    );
    assert!(!output.contains("wait for that run") && !output.contains("replace"), "{output}");
}

#[test]
fn check_does_not_blame_a_run_for_a_node_that_it_has_not_touched() {
    let served = serve("[[node]]\nname = 'worker-3'\ncordoned = true\n");
    assert_eq!(run_with(&served, "reboot worker-1 --yes", "step_started&\"step\":7").0, None);
    let (_, output) = run(&served, "check");
    assert!(
        output.contains("the reboot of worker-1 was interrupted") && output.contains("\nNode worker-3"),
        "{output}"
    );
}

#[test]
fn reboot_of_a_cordoned_node_ends_with_its_cordon() {
    let served = serve("[[node]]\nname = 'worker-1'\ncordoned = true\n");
    let (code, output) = run(&served, "reboot worker-1 --yes");
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("worker-1 is Ready, still cordoned as before"), "{output}");
}

#[test]
fn plan_of_a_large_roll_fits_a_screen() {
    let (code, output) = run(&ServedCluster::start("big:workers=60,pods=300"), "plan roll --all");
    assert_eq!(code, Some(0), "{output}");
    assert!(output.lines().count() <= 24, "{output}");
}
