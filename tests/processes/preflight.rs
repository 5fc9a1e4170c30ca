//! The exit codes and output of `check`, `plan` and `--dry-run` when a run would be refused.

use crate::served::ServedCluster;
use serde_json::Value;

/// Returns the exit code and the standard output.
fn run(served: &ServedCluster, args: &str) -> (i32, String) {
    let output = served.command().args(args.split(' ')).output().expect("pitstop runs");
    (output.status.code().expect("an exit code"), String::from_utf8_lossy(&output.stdout).into_owned())
}

fn serve(scenario: &str) -> ServedCluster {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("scenario.toml");
    std::fs::write(&file, scenario).expect("a file");
    ServedCluster::start(file.to_str().expect("a path"))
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
        assert!(code == 2 && output.contains("could not verify sudo permission"), "{args}: {output}");
    }
    let page: Value = serde_json::from_str(&run(&served, "plan reboot worker-2 -o json").1).expect("JSON");
    assert_eq!(page["result"], "refused");
    assert!(page["confirm"].is_null() && page["denied"]["message"].is_string(), "{page}");
    let (code, output) = run(&served, "plan reboot worker-1");
    assert_eq!((code, output.lines().nth(1)), (0, Some("result: ready to start")), "{output}");
}

#[test]
fn roll_plan_lists_lost_data_and_downtime() {
    let served = serve(
        "[[workload]]\nkind = 'Deployment'\nnamespace = 'lab'\nname = 'cache'\nreplicas = 3\nempty_dir = true\n\
         [[workload]]\nkind = 'StatefulSet'\nnamespace = 'lab'\nname = 'db'\nreplicas = 3\nclaim = true\nlocal = true\n",
    );
    let (code, output) = run(&served, "plan roll worker-1 worker-2 --delete-emptydir-data");
    assert!(code == 0 && output.contains("local data is lost") && output.contains("! lab/db-"), "{output}");
}
