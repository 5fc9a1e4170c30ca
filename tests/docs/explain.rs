//! Tests `pitstop explain` and the hints that point to it.

use pitstop::cli::Cli;
use pitstop::commands::explain::entries;
use pitstop_testkit::served::{ServedCluster, pitstop};
use std::path::Path;
use std::process::Command;

fn run(mut command: Command, args: &str) -> (Option<i32>, String) {
    let output = command.args(args.split(' ')).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Runs the binary without a kubeconfig and with an invalid configuration.
fn offline(args: &str) -> (Option<i32>, String) {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("broken.toml"), "[").unwrap();
    let mut command = pitstop(home.path());
    command.env("PITSTOP_CONFIG", home.path().join("broken.toml"));
    run(command, args)
}

#[test]
fn every_check_and_remedy_has_exactly_one_entry() {
    let text = crate::read(Path::new("src/commands/explain.txt"));
    let names: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("== ")).collect();
    let entries = entries();
    assert_eq!(names, entries.iter().map(|entry| &entry.name).collect::<Vec<_>>());
    for entry in &entries {
        assert!(entry.details.ends_with('.') && entry.advice.ends_with('.'), "{entry:?}");
    }
    let parsed: usize = entries.iter().map(|entry| 3 + entry.commands.len()).sum();
    assert_eq!(parsed, text.lines().count(), "some lines belong to no entry");
}

#[test]
fn suggested_pitstop_commands_parse() {
    let commands = entries().into_iter().flat_map(|entry| entry.commands);
    for command in commands.filter(|command| command.starts_with("pitstop ")) {
        let command = command.replace("CURRENT-", "").replace("VERSION", "v1.35.1").to_lowercase();
        let args: Vec<_> = command.split(' ').map(Into::into).collect();
        assert_eq!(Cli::parse_args(&args).err().map(|error| error.to_string()), None, "{command}");
    }
}

#[test]
fn explains_without_a_cluster_or_configuration() {
    for (name, text) in [
        ("etcd-quorum", "Not possible, because etcd could lose quorum or data"),
        ("drain-blocked", "--accept drain-blocked=\"REASON\""),
        ("node", "Only before the reboot"),
        ("leaders", "Only after the reboot"),
        ("E2-etcd", "Only if the result is unknown"),
        ("cordons", "never stops a run"),
        ("one-minor", "V7-one-minor: "),
        ("surge", "--remedy surge"),
    ] {
        let (code, output) = offline(&format!("explain {name}"));
        assert!(code == Some(0) && output.contains(text), "{output}");
    }

    let (_, list) = offline("explain");
    assert!(entries().iter().all(|entry| list.contains(&format!("  {} ", entry.name))), "{list}");
    let json: serde_json::Value = serde_json::from_str(&offline("explain dns relax -o json").1).unwrap();
    assert_eq!([&json["entries"][0]["name"], &json["entries"][1]["kind"]], ["dns", "remedy"]);

    let (code, output) = offline("explain etcd-qourum");
    assert!(code == Some(1) && output.contains("did you mean etcd-quorum"), "{output}");
}

#[test]
fn explanations_fit_80_columns() {
    let names: Vec<String> = entries().into_iter().map(|entry| entry.name).collect();
    let (_, output) = offline(&format!("explain {}", names.join(" ")));
    let is_command = |line: &&str| line.starts_with(&" ".repeat(14));
    let long: Vec<&str> =
        output.lines().filter(|line| line.chars().count() > 80 && !is_command(line)).collect();
    assert_eq!(long, [""; 0]);
}

#[test]
fn shell_completes_names() {
    let home = tempfile::tempdir().unwrap();
    let mut command = pitstop(home.path());
    command.env("PITSTOP_COMPLETE", "fish");
    let (_, output) = run(command, "-- pitstop explain etcd-quo");
    assert!(output.contains("etcd-quorum\t") && output.contains("etcd-quota\t"), "{output}");
}

#[test]
fn shell_completes_pdbs() {
    let served = ServedCluster::start("tight-budgets");
    for (line, expected) in [
        ("resolve billing/inv", "billing/invoice-api\t"),
        ("plan resolve -n billing inv", "invoice-api\t"),
        ("plan drain worker-1", "worker-1"),
    ] {
        let mut command = served.command();
        command.env("PITSTOP_COMPLETE", "fish");
        let (_, output) = run(command, &format!("-- pitstop {line}"));
        assert!(output.starts_with(expected), "{line}: {output}");
    }
}

#[test]
fn shell_offers_nodes_without_flags() {
    let served = ServedCluster::start("default");
    let mut command = served.command();
    command.env("PITSTOP_COMPLETE", "fish").args(["--", "pitstop", "reboot", ""]);
    let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
    assert_eq!(output.lines().count(), 6, "{output}");
}

#[test]
fn shell_completes_commands_and_global_flags() {
    let home = tempfile::tempdir().unwrap();
    for (line, expected) in
        [("res", "resolve\t"), ("drain --kubec", "--kubeconfig\t"), ("plan drain --for", "--force\t")]
    {
        let mut command = pitstop(home.path());
        command.env("PITSTOP_COMPLETE", "fish");
        let (code, output) = run(command, &format!("-- pitstop {line}"));
        assert!(code == Some(0) && output.starts_with(expected), "{line}: {output}");
    }
}

#[test]
fn failed_check_points_to_its_explanation_once() {
    let served = ServedCluster::start("one-member-down");
    for args in ["check", "plan reboot worker-1", "reboot worker-1 --yes"] {
        let (_, output) = run(served.command(), args);
        let hints: Vec<&str> = output.split("pitstop explain ").skip(1).collect();
        let [hint] = hints[..] else { unreachable!("{args}: {output}") };
        let names = hint.lines().next().unwrap();
        assert!(names.contains("control-planes") && !names.contains("--"), "{args}: {output}");
        assert_eq!(offline(&format!("explain {names}")).0, Some(0));
    }
    assert!(!run(served.command(), "reboot worker-1 --yes -o json").1.contains("pitstop explain"));
    assert!(
        !run(ServedCluster::start("default").command(), "plan reboot cp-2").1.contains("pitstop explain")
    );
}
