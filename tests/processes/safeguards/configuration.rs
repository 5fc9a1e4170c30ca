//! A safeguard for a misspelled context stops a run, and every run lists the safeguards in force.

use super::{SMALL, Site, closed_window};

const FAILING_CHECK: &str = "[[health_check]]\nname = 'db'\ncommand = ['false']\ntimeout = '1s'\n";

#[test]
fn window_of_a_misspelled_context_stops_runs_but_not_recovery() {
    let site = Site::new(SMALL);
    for name in ["pitsotp-sim", "Pitstop-Sim", "pitstop-*"] {
        site.configure(&format!("[[cluster.'{name}'.window]]\n{}", closed_window()));
        for args in ["reboot worker-1 --yes", "drain worker-1 --yes", "plan drain worker-1", "check"] {
            let ended = site.refuses(args);
            assert!(ended.code == 2 && ended.mentions(&format!("[cluster.{name:?}]")), "{args}: {ended:?}");
        }
    }
    for args in ["cordon worker-1 --yes", "uncordon worker-1 --yes", "snapshot", "runs list"] {
        assert_eq!(site.run(args).code, 0, "{args}");
    }
}

#[test]
fn contexts_ignore_case() {
    let site = Site::new(SMALL);
    site.configure(&format!("{FAILING_CHECK}contexts = ['PITSTOP-*']\n"));
    assert!(site.refuses("reboot worker-1 --yes").mentions("health:db"));
}

#[test]
fn run_lists_the_safeguards_in_force() {
    let site = Site::new(SMALL);
    assert!(!site.run("drain worker-2 --yes").mentions("Safeguards"));
    site.configure(
        "[[health_check]]\nname = 'db'\ncommand = ['true']\n\
         [[cluster.pitstop-sim.window]]\nfrom = '00:00'\nto = '24:00'\nzone = 'UTC'\n\
         [cluster.pitstop-sim.around]\nbefore_node = ['true']\n",
    );
    let expected = "window 00:00-00:00 UTC; health check db; hook before_node";
    assert!(site.run("plan reboot worker-1").mentions(expected));
    let ended = site.run("reboot worker-1 --yes -o json");
    let listed = ended.stdout.lines().position(|line| line.contains(&format!("safeguards: {expected}")));
    let first_step = ended.stdout.lines().position(|line| line.contains("step_started"));
    assert!(ended.code == 0 && listed.is_some() && listed < first_step, "{ended:?}");
}
