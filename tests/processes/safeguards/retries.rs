//! An unfinished run is found without its ID.

use super::{SMALL, Site, WORKER};
use pitstop_testkit::terminal::Terminal;

pub(super) fn kill_a_reboot(site: &Site) {
    let mut child = site.start_reboot();
    child.kill().expect("a signal");
    child.wait().expect("its end");
}

#[test]
fn resume_needs_no_id_and_a_prefix_prefers_the_unfinished_run() {
    let site = Site::new(SMALL);
    for command in ["runs resume --yes", "runs resume reboot-worker-1 --yes"] {
        kill_a_reboot(&site);
        assert_eq!(site.run("runs show reboot-worker-1").code, 0);
        let ended = site.run(command);
        assert!(ended.code == 0 && !site.node(WORKER).cordoned, "{ended:?}");
    }
    assert_eq!(site.run("runs abort --yes").code, 1, "no run is unfinished");
}

#[test]
fn enter_at_a_terminal_chooses_the_resume() {
    let site = Site::new(SMALL);
    kill_a_reboot(&site);

    let [kubeconfig, config] =
        ["kubeconfig", "config.toml"].map(|name| site.path(name).display().to_string());
    let args = ["--kubeconfig", &kubeconfig, "--config", &config, "reboot", WORKER];
    let mut terminal = Terminal::start(site.served.home(), 120, 40, &args);
    terminal.wait_for_text("Enter to resume");
    terminal.send_keys("\r");
    terminal.wait_for_text("Resume the reboot of worker-1");
}
