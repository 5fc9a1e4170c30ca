//! A flag that does not apply is refused if it would limit the run, and otherwise causes a warning.

use super::{SMALL, Site};

#[test]
fn limit_that_does_not_apply_is_refused_in_every_form() {
    let site = Site::new(SMALL);
    for (kind, flag) in [
        ("reboot", "--action drain-only"),
        ("reboot", "--approve-control-plane"),
        ("reboot", "--max-unavailable 1"),
        ("drain", "--node-interval 1m"),
    ] {
        let name = flag.split(' ').next().expect("a name");
        for form in ["run ", "", "plan ", "rehearse "] {
            let confirm = if ["plan ", "rehearse "].contains(&form) { "" } else { " --yes" };
            let ended = site.refuses(&format!("{form}{kind} worker-1 {flag}{confirm}"));
            assert!(ended.code == 1 && ended.mentions(name), "{form}{kind} {flag}: {ended:?}");
        }
    }
}

#[test]
fn harmless_flag_causes_a_warning() {
    let site = Site::new(SMALL);
    let ended = site.run("run cordon worker-1 --timeout 5m --keep-going --yes");
    assert!(ended.code == 0 && site.node("worker-1").cordoned, "{ended:?}");
    assert!(ended.mentions("ignoring --timeout") && ended.mentions("ignoring --keep-going"), "{ended:?}");
}

#[test]
fn plan_applies_the_intervals_of_the_run() {
    let site = Site::new(SMALL);
    let steps = |args: &str| site.run(&format!("{args} -o json")).json()["plan"]["steps"].clone();
    let planned = steps("plan reboot worker-1 --node-interval 7m");
    assert_eq!(planned, steps("reboot worker-1 --node-interval 7m --dry-run"));
    assert_ne!(planned, steps("plan reboot worker-1"));
}
