//! What the binary reports about mistakes in its arguments, configuration and files.

use pitstop_testkit::served::{ServedCluster, pitstop};

#[test]
fn usage_error_is_json_if_requested() {
    let home = tempfile::tempdir().expect("a directory");
    for args in ["drain worker-1 --nope -o json", "check -ojson --nope", "nope --output=json"] {
        let output = pitstop(home.path()).args(args.split(' ')).output().expect("pitstop runs");
        let error: serde_json::Value = serde_json::from_slice(&output.stderr).expect(args);
        assert!(error["error"]["message"].as_str().is_some_and(|text| text.contains("nope")), "{error}");
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{args}");
    }
}

#[test]
fn messages_name_what_the_user_specified() {
    let served = ServedCluster::start("minimal");
    let config = served.sim_dir().join("config.toml");
    let typos = "[[component]]\nname = 'gateway'\nselector = 'a=b'\nexpected = 1\ncontexts = ['pitstop_sim']\n\
        [cluster.pitstop-sim.bmc.worker1]\nkind = 'ipmi'\nhost = 'bmc.test'\nuser = 'ops'\n";
    let text = std::fs::read_to_string(&config).expect("a configuration");
    std::fs::write(&config, format!("{text}\n{typos}")).expect("a file");

    for (args, expected) in [
        ("info", "component gateway matches no kubeconfig context; did you mean pitstop-sim?"),
        ("info", "bmc] matches no node in pitstop-sim; did you mean worker-1?"),
        ("check", "which lacks: component gateway"),
        ("upgrade --to v1.35.1 --if-needed", "only valid for roll, not upgrade"),
        ("capture --anonymous --to copy.json", "copy.json"),
        ("rehearse drain worker-1 --scenario copy.json", "in an anonymized capture as of"),
        ("snapshot", "verified"),
        ("runs report snapshot-", "# snapshot: done"),
    ] {
        let output =
            served.command().current_dir(served.home()).args(args.split(' ')).output().expect("pitstop runs");
        let output = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        assert!(output.contains(expected), "{args}: {output}");
    }
}
