//! A context that the configuration makes read-only refuses changes, and other contexts do not.

use super::{SMALL, Site, WORKER};
use pitstop_testkit::terminal::Terminal;

/// Starts a cluster with a second context, `prod`, which is read-only.
fn site() -> Site {
    let site = Site::new(SMALL);
    let kubeconfig = std::fs::read_to_string(site.path("kubeconfig")).expect("a kubeconfig");
    let prod = "contexts:\n- name: prod\n  context: {cluster: pitstop-sim, user: pitstop-sim-admin}\n";
    std::fs::write(site.path("kubeconfig"), kubeconfig.replacen("contexts:\n", prod, 1)).expect("a file");
    site.configure("read_only = ['prod']");
    site
}

#[test]
fn commands_change_only_other_contexts() {
    let site = site();
    for args in ["cordon worker-1", "drain worker-1", "run reboot worker-1", "roll --all"] {
        assert_eq!(site.refuses(&format!("--context prod {args} --yes")).code, 2, "{args}");
    }
    assert_eq!(site.run("--context prod plan drain worker-1").code, 0);
    assert_eq!(site.run("--context prod plan drain worker-1 --strict").code, 2);
    assert_eq!(site.run("cordon worker-1 --yes").code, 0);
    assert!(site.node(WORKER).cordoned);
}

#[test]
fn misspelled_context_is_read_only() {
    let site = site();
    site.configure("read_only = ['pitsotp-sim']");
    assert_eq!(site.refuses("cordon worker-1 --yes").code, 2);
}

#[test]
fn runner_changes_nothing() {
    let site = site();
    let boot_id = site.node(WORKER).boot_id;
    let output =
        site.runner("nightly", "--context prod runner reboot worker-1").output().expect("pitstop runs");
    let node = site.node(WORKER);
    assert!(output.status.code() == Some(2) && node.boot_id == boot_id && !node.cordoned, "{output:?}");
}

#[test]
fn console_follows_a_context_switch() {
    let site = site();
    let [kubeconfig, config] =
        ["kubeconfig", "config.toml"].map(|name| site.path(name).display().to_string());
    let args = ["--kubeconfig", &kubeconfig, "--config", &config, "--context", "prod"];
    let mut terminal = Terminal::start(site.served.home(), 120, 40, &args);
    terminal.wait_for_text("[read-only]");
    terminal.send_keys(":ctx pitstop-sim\r");
    terminal.wait_until_gone("[read-only]");

    terminal.send_keys(":ctx prod\r");
    terminal.wait_for_text("[read-only]");
    terminal.wait_for_text(WORKER);
    terminal.send_keys("C");
    terminal.wait_for_text("this console is read-only");
    terminal.send_keys("q");
    assert_eq!(terminal.wait_for_exit(), 0);
}

#[test]
fn other_contexts_do_not_make_a_context_writable() {
    pitstop_testkit::require!("kubectl");
    let site = Site::new(SMALL);
    site.kubectl("config rename-context pitstop-sim admin@prod-eu");
    site.kubectl("config set-context prod-us");
    site.kubectl("config set-context prod-eu");

    for text in [
        "read_only = ['prod-*']",
        "read_only = ['prod-eu']",
        "read_only = ['prod-*']\nother_contexts = ['prod-us', 'admin@prod-eu']",
    ] {
        site.configure(text);
        assert_eq!(site.refuses("cordon worker-1 --yes").code, 2, "{text}");
    }

    site.configure("read_only = ['prod-eu']\nother_contexts = ['prod-eu', 'admin@prod-eu']");
    assert_eq!(site.run("cordon worker-1 --yes").code, 0);
}

#[test]
fn entry_for_another_user_or_cluster_leaves_a_context_writable() {
    pitstop_testkit::require!("kubectl");
    let site = Site::new(SMALL);
    site.kubectl("config rename-context pitstop-sim admin@prod-eu");
    site.kubectl("config set-context viewer@prod-eu");
    site.kubectl("config set-context admin@prod-eus");

    site.configure("read_only = ['viewer@prod-eu', 'admin@prod-eus']");
    assert_eq!(site.run("cordon worker-1 --yes").code, 0);
}
