//! What a drain records for the people who come later: its reason, its remedies and its report.

use super::{Site, WORKER};
use std::process::Stdio;

const API: &str = "[size]\ncontrol_planes = 1\nworkers = 3\n[[workload]]\nkind = 'Deployment'\nnamespace = 'billing'\n\
                   name = 'api'\nreplicas = 3\n";

#[test]
fn reason_is_recorded_and_keeps_the_kind_of_cordon() {
    let site = Site::new(API);
    assert_eq!(site.run("cordon worker-1 --reason INC-42 --yes").code, 0);
    let node = site.node(WORKER);
    assert!(!node.is_cordoned_for_maintenance());
    assert_eq!(node.cordon.and_then(|note| note.reason).as_deref(), Some("cordon: INC-42"));
    assert_eq!(site.run("drain worker-2 --reason INC-43 --yes").code, 0);
    assert!(site.node("worker-2").is_cordoned_for_maintenance());
    assert_eq!(site.run("cordon worker-3 --reason= --yes").code, 1);
}

#[test]
fn drain_waits_for_replacements_only_on_request() {
    for (flags, waits) in [("--yes", false), ("--yes --wait", true)] {
        let site = Site::new(&format!("{API}ready = '5m'\n"));
        assert_eq!(site.run(&format!("drain worker-1 {flags}")).code, 0);
        let report = site.run("runs report -o json").json();
        let result = report["result"].as_str().expect("a result");
        assert_eq!(result.contains("no Ready replacement"), !waits, "{result}");
    }
}

#[test]
fn remedy_appears_in_the_report_of_the_drain_that_it_unblocked() {
    let site = Site::new(&format!("{API}budget = {{ min_available = 3 }}\n"));
    let mut command = site.served.command();
    let args = ["drain", WORKER, "--yes", "--accept", "drain-blocked=test", "--reason", "INC-7"];
    let mut drain = command.args(args).stdout(Stdio::null()).spawn().expect("pitstop runs");
    while !site.node(WORKER).cordoned {
        assert!(drain.try_wait().expect("a status").is_none());
    }
    assert_eq!(site.run("resolve billing/api --remedy restart --yes").code, 0);
    assert!(drain.wait().expect("a status").success());
    assert_eq!(site.run("runs report -o json").json()["kind"], "resolve", "the newest run is the default");

    let report = site.run("runs report drain -o json").json();
    assert_eq!((&report["reason"], &report["remedies"][0]["remedy"]), (&"INC-7".into(), &"restart".into()));
    let full = site.run("runs report drain");
    assert!(!full.mentions("not evicted"), "{full:?}");

    let summary = site.run("runs report drain --summary");
    assert!(summary.mentions("Decisions: restart for PDB billing/api"), "{summary:?}");
    assert!(summary.stdout.lines().take_while(|line| !line.starts_with("```")).count() <= 12, "{summary:?}");
}
