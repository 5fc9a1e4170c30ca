//! Tests that credentials never leak. Searches for every known secret in all output and files from a reboot
//! with backup and upload, a power cycle, several failures and a recorded console session.

mod fixture;

use fixture::{PASSPHRASE, SecretsFixture, WRONG_KEY, list_files};
use pitstop_testkit::require;
use pitstop_testkit::terminal::Terminal;
use std::process::{Child, Output, Stdio};

/// Captured output, as pairs of a source description and its bytes.
type Captured = Vec<(String, Vec<u8>)>;

fn spawn_pitstop(fixture: &SecretsFixture, args: &[&str], environment: &[(&str, &str)]) -> Child {
    spawn_with_files(fixture, ["kubeconfig", "config.toml"], args, environment)
}

fn spawn_with_files(
    fixture: &SecretsFixture,
    files: [&str; 2],
    args: &[&str],
    environment: &[(&str, &str)],
) -> Child {
    let mut command = fixture.command(files);
    command.args(args).envs(environment.iter().copied());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("pitstop runs")
}

fn capture_output(captured: &mut Captured, label: &str, output: Output) -> String {
    let bytes = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&bytes).into_owned();
    captured.push((label.to_owned(), bytes));
    text
}

fn run(fixture: &SecretsFixture, captured: &mut Captured, args: &[&str], code: i32) -> String {
    let output = spawn_pitstop(fixture, args, &[]).wait_with_output().expect("it ends");
    let actual = output.status.code();
    let text = capture_output(captured, &args.join(" "), output);
    assert_eq!(actual, Some(code), "{args:?}: {text}");
    text
}

fn start_terminal(fixture: &SecretsFixture, args: &[&str]) -> Terminal {
    let sim = fixture.served.sim_dir();
    let [kubeconfig, config] = ["kubeconfig", "config.toml"].map(|name| sim.join(name).display().to_string());
    let common = ["--kubeconfig", &kubeconfig, "--config", &config, "--log-level", "trace"];
    let args = [&common[..], args].concat();
    Terminal::start_with(fixture.served.home(), 140, 45, &args, fixture.environment())
}

/// Runs a complete reboot, entering the SSH key's passphrase at the prompt.
fn run_reboot(fixture: &SecretsFixture, captured: &mut Captured) {
    let mut terminal = start_terminal(fixture, &["run", "reboot", "cp-2", "--yes", "--verbose"]);
    terminal.wait_for_text("Enter passphrase for key");
    terminal.send_keys(&format!("{PASSPHRASE}\r"));
    let code = terminal.wait_for_exit();
    let text = String::from_utf8_lossy(&terminal.raw_output()).into_owned();
    captured.push(("the terminal of a reboot".to_owned(), terminal.raw_output()));
    assert_eq!(code, 0, "{text}");
    for part in
        ["verified snapshot", "ConfigMap kubeadm-config", "encrypted for 1 recipient", " and verified"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}

/// Runs a console session that enters a passphrase in the masked field, queries a BMC and saves a recording.
fn run_console(fixture: &SecretsFixture, captured: &mut Captured) {
    let mut terminal = start_terminal(fixture, &[]);
    terminal.wait_for_text("can lose 1");
    terminal.send_keys("b");
    terminal.wait_for_text("press a to respond");
    terminal.send_keys("a");
    terminal.wait_for_text("SSH key passphrase required");
    terminal.send_keys(PASSPHRASE);
    terminal.wait_for_armed_dialog("Enter unlock");
    terminal.send_keys("\r");

    terminal.wait_until_gone("SSH key passphrase required");
    terminal.send_keys(":power worker-1\r");
    terminal.wait_for_text("worker-1 power state: on");
    terminal.send_keys("w");
    terminal.wait_for_text("replay with: pitstop replay");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
    captured.push(("the terminal of the console".to_owned(), terminal.raw_output()));
}

/// Runs commands that fail, to capture error messages that could contain the credentials they used.
fn run_failing_commands(fixture: &SecretsFixture, captured: &mut Captured) {
    let children = [
        (
            "a wrong key",
            spawn_pitstop(fixture, &["snapshot"], &[("AWS_SECRET_ACCESS_KEY", WRONG_KEY)]),
            "rejected the credentials",
        ),
        (
            "Google",
            spawn_pitstop(fixture, &["snapshot", "--to", "gs://backups/etcd"], &[]),
            "could not copy gs://backups/etcd",
        ),
        (
            "Azure",
            spawn_pitstop(fixture, &["snapshot", "--to", "az://backups/etcd"], &[]),
            "could not copy az://backups/etcd",
        ),
        (
            "a broken plugin",
            spawn_with_files(fixture, ["kubeconfig-broken", "config.toml"], &["check"], &[]),
            "",
        ),
        (
            "a secret key as a recipient",
            spawn_with_files(fixture, ["kubeconfig", "config-mistaken.toml"], &["snapshot"], &[]),
            "this is an age secret key",
        ),
    ];

    for (label, child, expected) in children {
        let output = child.wait_with_output().expect("it ends");
        let code = output.status.code();
        let text = capture_output(captured, label, output);
        assert!(code == Some(1) && text.contains(expected), "{label}: {code:?} {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_never_appear_in_output_or_files() {
    require!("ssh-keygen", "age-keygen");
    let fixture = SecretsFixture::new().await;
    let mut captured = Captured::new();
    run_reboot(&fixture, &mut captured);
    run(&fixture, &mut captured, &["snapshot", "-o", "json"], 0);
    run(&fixture, &mut captured, &["run", "power-cycle", "worker-1", "--yes"], 0);
    assert_eq!(fixture.bmc.resets(), ["PowerCycle"]);

    run_failing_commands(&fixture, &mut captured);
    run_console(&fixture, &mut captured);
    for args in [
        &["runs", "list"][..],
        &["runs", "show", "-o", "json"],
        &["runs", "report"],
        &["runs", "report", "-o", "json"],
        &["info"],
        &["plan", "restore", "--despite-quorum"],
    ] {
        run(&fixture, &mut captured, args, 0);
    }

    for body in fixture.webhook_bodies.lock().expect("lock").iter() {
        captured.push(("a notification".to_owned(), body.clone().into_bytes()));
    }

    let dirs = [
        fixture.served.home().join("state"),
        fixture.served.sim_dir().join("snapshots"),
        fixture.served.home().join("s3"),
    ];
    for path in dirs.iter().flat_map(|source| list_files(source)) {
        captured.push((path.display().to_string(), std::fs::read(&path).expect("read")));
    }

    let kinds = [".log", "/runs/", "recordings", ".db.age", ".tar.age", ".tar.age.json", "a notification"];
    for kind in kinds {
        assert!(
            captured.iter().any(|(source, _)| source.contains(kind)),
            "nothing of {kind}: {:?}",
            captured.iter().map(|(source, _)| source).collect::<Vec<_>>()
        );
    }

    assert!(fixture.secret_count() > 40, "{} secrets were planted", fixture.secret_count());
    for (source, bytes) in &captured {
        assert!(fixture.find_leak(bytes).is_none(), "{source} holds {:?}", fixture.find_leak(bytes));
    }
}
