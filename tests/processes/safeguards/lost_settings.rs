//! A setting that a context loses by a likely mistake causes a warning, and refuses nothing.

use super::{Ended, SMALL, Site};
use crate::headless::start_webhook_server;

const NIGHT: &str = "from = '01:00', to = '03:00', zone = 'UTC'";
const LONGER: &str = "from = '00:00', to = '05:00', zone = 'UTC'";

/// A context, a configuration, and a part of its warning.
const ROWS: [(&str, &str, Option<&str>); 19] = [
    ("prod-eu", "cluster.'prod-*' = {}\ncluster.'*'.snapshot.keep = 3", Some("snapshot.keep")),
    ("prod-eu", "cluster.prod-eu = {}\ncluster.'prod-*'.reboot.patch = ['true']", Some("reboot.patch")),
    (
        "prod-eu",
        "cluster.prod-eu.around.before = ['true']\ncluster.'prod-*'.around.before = ['false']",
        Some("around.before"),
    ),
    ("prod-eu", "cluster.prdo-eu.snapshot.keep = 3", Some("snapshot.keep")),
    ("prod-eu", "cluster.prod-eu.snapshot.keep = 5\ncluster.'*'.snapshot.keep = 3", None),
    ("prod-eu", "cluster.prod-eu = {}\ncluster.'*'.timing.settle = '10s'", None),
    ("prod-eu", "cluster.prod-eu = {}\ncluster.'*'.window = [{NIGHT, contexts = ['lab']}]", None),
    ("prod-eu", "cluster.prod-eu = {}\ncluster.'*'.window = [{NIGHT}]\nwindow = [{NIGHT}]", None),
    ("prod-eu", "window = [{LONGER}]\ncluster.prod-eu.window = [{NIGHT}]", Some("widens")),
    ("prod-eu", "window = [{LONGER}, {NIGHT, contexts = ['prod-*']}]", Some("widens")),
    ("prod-eu", "window = [{NIGHT}]\ncluster.prod-eu.window = [{LONGER}]", None),
    ("prod-eu", "window = [{LONGER}, {NIGHT}]", None),
    ("prod-eu", "window = [{LONGER}, {NIGHT, contexts = ['prdo-eu']}]", Some("prdo-eu")),
    ("arn:aws:eks:eu-west-1:1:cluster/prod-eu", "read_only = ['prod-eu']", Some("read_only")),
    ("gke_shop_zone_prod-eu", "protected = ['prod-*']", Some("protected")),
    ("preprod", "read_only = ['prod']", None),
    ("in-cluster", "window = [{NIGHT, contexts = ['prod-*']}]", Some("clusterName")),
    ("in-cluster", "read_only = ['prod-*']\nother_contexts = ['prod-*']", Some("clusterName")),
    ("in-cluster", "window = [{NIGHT}]\nprotected = ['prod-*']", None),
];

#[test]
fn plan_warns_about_each_lost_setting() {
    let site = Site::new(SMALL);
    let kubeconfig = site.read("kubeconfig");
    let mut wrong = Vec::new();

    for (context, text, expected) in ROWS {
        let renamed = kubeconfig.replace("pitstop-sim\n", &format!("{context}\n"));
        std::fs::write(site.path("kubeconfig"), renamed).expect("a file");
        site.replace_config(&text.replace("NIGHT", NIGHT).replace("LONGER", LONGER));

        let ended = site.run("plan drain worker-1");
        let warnings = ended.stdout.split_once("Warning").map(|(_, rest)| rest);
        let is_expected = match expected {
            Some(part) => warnings.is_some_and(|warnings| warnings.contains(part)),
            None => warnings.is_none(),
        };
        if !is_expected || ended.code != 0 {
            wrong.push(format!("{context}, {text:?}: exit {}, {warnings:?}", ended.code));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn snapshot_warns_about_a_hidden_setting() {
    let site = Site::new(SMALL);
    site.configure("[cluster.'*'.snapshot]\nkeep = 3");

    for args in ["snapshot", "snapshot -o json"] {
        let ended = site.run(args);
        assert!(ended.code == 0 && ended.mentions("snapshot.keep"), "{ended:?}");
    }
}

#[test]
fn notification_has_the_warning() {
    let site = Site::new(SMALL);
    site.configure("[cluster.'*'.snapshot]\nkeep = 3");
    let (webhook, messages) = start_webhook_server();

    for mut command in
        [site.command("reboot worker-1 --yes"), site.runner("nightly", "runner reboot worker-1")]
    {
        assert_eq!(Ended::of(command.env("PITSTOP_WEBHOOK", &webhook)).code, 0);
        let result = messages.try_iter().last().expect("a notification");
        assert_eq!(result.matches("snapshot.keep").count(), 1, "{result}");
    }
}
