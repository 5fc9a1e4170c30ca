//! A local command has one kubeconfig file, pinned to the run's context, which does not outlive the run.

use super::{Ended, SMALL, Site, WORKER};
use pitstop_testkit::require;
use pitstop_testkit::terminal::Terminal;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Starts a cluster whose kubeconfig has a second context, `other`.
fn site() -> Site {
    let site = Site::new(SMALL);
    site.kubectl("config set-cluster other --server https://127.0.0.1:9");
    site.kubectl("config set-context other --cluster other --user pitstop-sim-admin");
    site
}

/// Configures two hooks, which run in the directory of the user's kubeconfig.
fn set_hooks(site: &Site, before: &str, after: &str) {
    let hook = |script: &str| format!("['sh', '-ec', 'cd {}; {script}']", site.served.sim_dir().display());
    site.configure(&format!(
        "[cluster.pitstop-sim.around]\nbefore = {}\nafter = {}",
        hook(before),
        hook(after)
    ));
}

fn reboot(site: &Site) {
    let ended = site.run("--context pitstop-sim reboot worker-1 --yes");
    assert_eq!(ended.code, 0, "{ended:?}");
}

fn write_program(path: &Path, script: &str) {
    fs::write(path, format!("#!/bin/sh\n{script}\n")).expect("a file");
    fs::set_permissions(path, Permissions::from_mode(0o755)).expect("a mode");
}

fn eventually(condition: impl Fn() -> bool) -> bool {
    (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(50));
        condition()
    })
}

#[test]
fn running_command_ignores_a_context_switch() {
    require!("kubectl");
    let site = site();
    let switch = "kubectl --kubeconfig kubeconfig config use-context other";
    set_hooks(&site, &format!("{switch}; kubectl config current-context >seen"), "true");

    reboot(&site);
    assert_eq!(site.read("seen"), "pitstop-sim\n");
}

#[test]
fn later_command_ignores_another_cluster_with_the_same_name() {
    require!("kubectl");
    let site = site();
    let replace = "kubectl --kubeconfig kubeconfig config set-context pitstop-sim --cluster other";
    set_hooks(&site, replace, "kubectl config view --minify -o jsonpath={.clusters[0].name} >seen");

    reboot(&site);
    assert_eq!(site.read("seen"), "pitstop-sim");
}

#[test]
fn login_of_a_hook_lasts_for_the_whole_roll_but_selects_no_other_cluster() {
    require!("kubectl");
    let site = site();
    let before = site.read("kubeconfig");
    let login =
        "kubectl config set-context login-{node} --cluster other; kubectl config use-context login-{node}";
    let verify = "kubectl config get-contexts login-worker-1 login-{node}; kubectl get node {node}";
    let hook =
        |script| format!("['sh', '-ec', '{script}; echo $KUBECONFIG >>{}']", site.path("paths").display());
    site.configure(&format!(
        "[cluster.pitstop-sim.around]\nbefore_node = {}\nafter_node = {}",
        hook(login),
        hook(verify)
    ));

    let ended = site.run("roll worker-1 worker-2 --no-canary --node-interval 1s --yes");
    assert_eq!(ended.code, 0, "{ended:?}");

    let paths = site.read("paths");
    let first = paths.lines().next().expect("a path");
    assert_eq!(paths.lines().collect::<Vec<_>>(), [first; 4]);
    assert!(eventually(|| !Path::new(first).exists()) && site.read("kubeconfig") == before);
}

#[test]
fn list_becomes_one_file_with_working_relative_paths() {
    require!("kubectl");
    let site = site();
    let version = "client.authentication.k8s.io/v1beta1";
    let credential =
        format!(r#"{{"apiVersion":"{version}","kind":"ExecCredential","status":{{"token":"t"}}}}"#);
    fs::create_dir(site.path("more")).expect("a directory");
    write_program(&site.path("more/login"), &format!("echo plugin >>seen; echo '{credential}'"));
    let user = format!("users: [{{name: sso, user: {{exec: {{apiVersion: {version}, command: ./login}}}}}}]");
    fs::write(site.path("more/config"), user).expect("a file");
    let get = "kubectl --kubeconfig \"$KUBECONFIG\" get node worker-1 -o name";
    set_hooks(&site, &format!("{get} >>seen; {get} --user sso || true"), "true");

    let mut command = pitstop_testkit::served::pitstop(site.served.home());
    command.current_dir(site.served.home()).env("PATH", std::env::var_os("PATH").expect("a PATH"));
    command
        .env("KUBECONFIG", "sim/kubeconfig:sim/more/config")
        .env("PITSTOP_CONFIG", site.path("config.toml"));
    let ended = Ended::of(command.args(["reboot", WORKER, "--yes"]));

    assert!(ended.code == 0 && site.read("seen").starts_with("node/worker-1\nplugin\n"), "{ended:?}");
}

#[test]
fn no_credential_or_link_remains() {
    require!("kubectl");
    let site = site();
    site.kubectl("config use-context other");
    set_hooks(&site, "echo {context}; ls -l \"$KUBECONFIG\" >seen", "true");

    // What a power loss has left.
    let state = site.served.home().join("state/pitstop");
    fs::create_dir_all(site.path("tmp/pitstop-command-0")).expect("a directory");
    fs::write(site.path("tmp/pitstop-command-0/kubeconfig"), "old").expect("a file");

    let mut command = site.command("--context pitstop-sim reboot worker-1 --yes");
    assert_eq!(Ended::of(command.env("TMPDIR", site.path("tmp"))).code, 0);

    assert_eq!(Ended::of(Command::new("grep").args(["-Rl", "client-key-data"]).arg(state)).stdout, "");
    assert_eq!(fs::read_dir(site.path("tmp")).expect("a directory").count(), 0);
    assert!(site.read("seen").starts_with("-rw-------") && site.path("kubeconfig").exists());
}

#[test]
fn file_lasts_exactly_as_long_as_the_command_of_a_killed_run() {
    require!("kubectl");
    let site = site();
    let cleanup = "sleep 1; kubectl config current-context >seen; exit";
    set_hooks(&site, &format!("trap \"{cleanup}\" TERM; echo $KUBECONFIG >path; sleep 60 & wait"), "true");
    let mut run = site.command("reboot worker-1 --yes").stdout(Stdio::null()).spawn().expect("pitstop runs");
    let has_started = eventually(|| !site.read("path").is_empty());

    run.kill().expect("a process");
    run.wait().expect("a status");

    assert!(has_started && eventually(|| !Path::new(site.read("path").trim()).exists()));
    assert_eq!(site.read("seen"), "pitstop-sim\n");
}

#[test]
fn renewed_oidc_tokens_reach_both_files() {
    require!("kubectl");
    let site = site();
    let renew = "config set-credentials sso --auth-provider oidc --auth-provider-arg refresh-token";
    site.kubectl(&format!("{renew}=first-token --auth-provider-arg id-token=any"));
    let by_user = format!("kubectl --kubeconfig kubeconfig {renew}=second-token");
    let receive = "timeout 20 sh -c \"until grep -q second-token $KUBECONFIG && ! test -e $KUBECONFIG.lock; do sleep 1; done\"";
    set_hooks(&site, &format!("{by_user}; {receive}; kubectl {renew}=third-token"), "true");

    reboot(&site);
    assert!(site.read("kubeconfig").contains("third-token"));
}

#[test]
fn debug_shell_of_the_console_gets_the_same_file() {
    require!("kubectl");
    let site = site();
    site.kubectl("config use-context other");
    site.replace_config("[cluster.pitstop-sim]\nhosts.access = 'pod'");
    write_program(
        &site.path("kubectl"),
        "grep current-context $KUBECONFIG >sim/seen; echo $KUBECONFIG >sim/path",
    );
    let search = ("PATH".to_owned(), format!("{}:/usr/bin:/bin", site.served.sim_dir().display()));
    let args = ["--kubeconfig=sim/kubeconfig", "--config=sim/config.toml", "--context=pitstop-sim"];

    let mut terminal = Terminal::start_with(site.served.home(), 120, 40, &args, &[search]);
    terminal.wait_for_text("▸ cp-1");
    terminal.send_keys("x");
    terminal.wait_for_text("Type cp-1");
    terminal.send_keys("cp-1\r");

    assert!(eventually(|| !site.read("path").is_empty()));
    assert!(site.read("seen").contains("pitstop-sim"));
    assert!(eventually(|| !Path::new(site.read("path").trim()).exists()));
}
