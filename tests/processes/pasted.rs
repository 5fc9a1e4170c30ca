//! Pastes commands that the binary prints into a real shell, against simulated clusters.

use pitstop_testkit::served::{ServedCluster, pitstop};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output, Stdio};

const WORKLOAD: &str =
    "[[workload]]\nkind = \"Deployment\"\nnamespace = \"shop\"\nname = \"web\"\nreplicas = 3\n";

/// Serves a cluster in which a PDB with the given name blocks every drain.
fn serve_blocked(budget: &str) -> ServedCluster {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("scenario.toml");
    let budget = format!(
        "[[budget]]\nnamespace = \"shop\"\nname = {budget:?}\nselector = {{ app = \"web\" }}\nmin_available = 3\n"
    );
    std::fs::write(&file, format!("{WORKLOAD}{budget}")).expect("written");
    ServedCluster::start(file.to_str().expect("UTF-8"))
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs a script in the home directory of `served`, with the binary on `PATH`.
fn paste(served: &ServedCluster, script: &str) -> Output {
    let bin = Path::new(env!("CARGO_BIN_EXE_pitstop")).parent().expect("a directory");
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", format!("{}:/usr/bin:/bin", bin.display())).env("USER", "ann");
    shell.env("HOME", served.home()).env("XDG_STATE_HOME", served.home().join("state"));
    shell.current_dir(served.home()).stdin(Stdio::null()).args(["-c", script]).output().expect("sh runs")
}

/// Returns the rest of the first line after `label`.
fn after<'a>(output: &'a str, label: &str) -> &'a str {
    let found = output.lines().find_map(|line| line.split_once(label));
    found.unwrap_or_else(|| panic!("no {label:?} in\n{output}")).1
}

/// Writes the default kubeconfig. Context `green` is the simulated cluster; context `blue` has no cluster.
fn use_context(served: &ServedCluster, current: &str) {
    let mut config =
        kube::config::Kubeconfig::read_from(served.sim_dir().join("kubeconfig")).expect("a kubeconfig");
    config.contexts[0].name = "green".to_owned();
    config.contexts.push(kube::config::NamedContext { name: "blue".to_owned(), ..Default::default() });
    config.current_context = Some(current.to_owned());
    std::fs::create_dir_all(served.home().join(".kube")).expect("a directory");
    std::fs::write(served.home().join(".kube/config"), serde_json::to_vec(&config).expect("JSON"))
        .expect("written");
}

#[test]
fn hint_for_a_hostile_budget_name_resolves_that_budget() {
    let name = "-it's $(touch marker); touch marker #?";
    let served = serve_blocked(name);
    let check = text(&served.command().arg("check").output().expect("pitstop runs"));
    let plan = paste(&served, after(&check, "to list remedies, run "));
    assert!(text(&plan).contains(&format!("shop/{name}")) && text(&plan).contains("relax"), "{plan:?}");
    assert!(
        served
            .command()
            .args(["cordon", "worker-1", "--yes"])
            .output()
            .expect("pitstop runs")
            .status
            .success()
    );

    let relax = ["run", "resolve", &format!("shop/{name}"), "--remedy", "relax", "--yes"];
    let relaxed = served.command().args(relax).output().expect("pitstop runs");
    assert!(relaxed.status.success(), "{}", text(&relaxed));
    assert!(!served.home().join("marker").exists());
}

#[test]
fn commands_reach_the_cluster_of_their_run() {
    let served = ServedCluster::start("default");
    let run =
        |args: &str| text(&pitstop(served.home()).args(args.split(' ')).output().expect("pitstop runs"));
    let label = "is cordoned by this run: ";
    use_context(&served, "green");
    assert_eq!(after(&run("drain worker-2 --yes --timeout 1ms"), label), "pitstop uncordon worker-2");

    use_context(&served, "blue");
    for args in ["runs list", "runs show"] {
        let output = run(args);
        assert!(after(&output, label).starts_with("pitstop --context green uncordon worker-2"), "{output}");
        assert_eq!(
            output.matches("pitstop ").count(),
            output.matches("pitstop --context green ").count(),
            "{output}"
        );
    }
    let aborted = paste(&served, &format!("{} --yes", after(&run("runs list"), "undo:    ")));
    assert!(aborted.status.success(), "{}", text(&aborted));

    let output = run("--context green drain worker-3 --yes --timeout 1ms");
    assert_eq!(after(&output, label), "pitstop --context green uncordon worker-3");
    assert!(!run("runs show").contains("hints are omitted"));
}

#[test]
fn accept_reason_cannot_control_the_terminal() {
    let served = serve_blocked("web");
    let args =
        ["drain", "worker-1", "--yes", "--timeout", "1ms", "--accept", "drain-blocked=a\u{1b}[2Jb\nforged"];
    let output = text(&served.command().args(args).output().expect("pitstop runs"));
    assert!(output.contains("ab forged") && !output.contains('\u{1b}'), "{output}");
}

#[test]
fn restore_recipe_is_printed_with_quorum_and_runs_only_without() {
    let served = ServedCluster::start("default");
    assert!(served.command().arg("snapshot").output().expect("pitstop runs").status.success());

    let first_line = |flags: &[&str]| {
        let output = served
            .command()
            .args(["plan", "restore", "-o", "json"])
            .args(flags)
            .output()
            .expect("pitstop runs");
        assert!(output.status.success(), "{}", text(&output));
        let recipe: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert!(recipe["notes"][0].as_str().expect("a note").starts_with("warning: etcd has quorum"));
        recipe["parts"][0]["lines"][0].as_str().expect("a command").to_owned()
    };
    assert!(first_line(&["--despite-quorum"]).ends_with("sha256sum -c"));

    let runbook = format!("{}\necho restoring", first_line(&[]));
    let stopped = paste(&served, &runbook);
    assert!(!stopped.status.success() && stopped.stdout.is_empty(), "{stopped:?}");
    assert!(text(&stopped).contains("etcd has quorum"), "{stopped:?}");

    // Without access to etcd, the API server is the evidence.
    let config = served.sim_dir().join("config.toml");
    std::fs::write(&config, "[cluster.\"*\".etcd]\naccess = \"none\"\n").expect("written");
    assert!(text(&paste(&served, &runbook)).contains("the API server is serving reads"));

    // The same runbook continues once the control plane is down: this server drops every connection.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let path = served.sim_dir().join("kubeconfig");
    let mut kubeconfig = kube::config::Kubeconfig::read_from(&path).expect("a kubeconfig");
    let cluster = kubeconfig.clusters[0].cluster.as_mut().expect("a cluster");
    cluster.server = Some(format!("https://{}", listener.local_addr().expect("an address")));
    std::fs::write(path, serde_json::to_vec(&kubeconfig).expect("JSON")).expect("written");
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let continued = paste(&served, &runbook);
    assert_eq!(continued.stdout, b"restoring\n", "{continued:?}");
}
