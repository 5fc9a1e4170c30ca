//! A file that several clusters share has the same effect on a laptop and through the chart.

use super::{Ended, SMALL, Site, WORKER, closed_window};
use crate::headless::start_webhook_server;
use pitstop_testkit::require;
use std::process::Command;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Effect {
    Reboots,
    /// It reboots, and lists a safeguard of an unknown context.
    Lists,
    /// It reboots, with a warning about a hidden safeguard.
    Warns,
    /// The closed window applies.
    Waits,
    Refuses,
}

/// A context, the table with its SSH settings, the tables with a closed window, the top-level settings, and
/// the effect.
type Row = (&'static str, &'static str, &'static [&'static str], &'static str, Effect);

const CHECK: &str = "[[health_check]]\nname = 'db'\ncommand = ['false']\ncontexts = ['*prod*']";
const MANUAL: &str = "other_contexts = ['prod-*', 'staging']\nread_only = ['prod-*']";

const ROWS: [Row; 16] = [
    ("prod-eu", "prod-eu", &["*"], "", Effect::Warns),
    ("prod-eu", "prod-*", &["prod-*"], "other_contexts = ['prod-us']", Effect::Waits),
    ("prod-eu", "prod-eu", &["prod-*"], "other_contexts = ['prod-us']", Effect::Refuses),
    ("prod-eu", "prod-eu", &["production"], "", Effect::Lists),
    ("prod-eu", "prod-eu", &[], "[[window]]\nCLOSED\ncontexts = ['prod-*']", Effect::Waits),
    ("prod-eu", "*", &["prdo-eu"], "", Effect::Refuses),
    ("admin@prod-eu", "*", &["prod-eu"], MANUAL, Effect::Refuses),
    ("staging", "*", &[], CHECK, Effect::Lists),
    ("staging", "*", &["prod-eu"], "", Effect::Lists),
    ("staging", "*", &[], MANUAL, Effect::Reboots),
    ("prod-eu", "*", &[], MANUAL, Effect::Refuses),
    (
        "shop-platform-stg",
        "*",
        &[],
        "protected = ['shop-platform-prd']\nread_only = ['shop-platform-prd']",
        Effect::Lists,
    ),
    ("prod-east", "prod-east", &["prod-east", "prod-west"], "", Effect::Waits),
    ("preprod", "preprod", &["prod", "preprod"], "", Effect::Waits),
    ("prod-10", "prod-10", &["prod-10", "prod-1"], "", Effect::Waits),
    ("prod-10", "prod-10", &["prod-1"], "", Effect::Lists),
];

/// Configures each row in turn, and compares its effect. `reboot` receives the row's number and its context.
fn assert_effects(reboot: impl Fn(&Site, usize, &str) -> Ended) {
    let site = Site::new(SMALL);
    let kubeconfig = site.read("kubeconfig");
    let mut wrong = Vec::new();
    for (number, row @ (context, with_ssh, with_window, top, expected)) in ROWS.into_iter().enumerate() {
        std::fs::write(site.path("kubeconfig"), kubeconfig.replace("pitstop-sim\n", &format!("{context}\n")))
            .expect("a file");
        let mut text = top.replace("CLOSED", &closed_window()) + "\n";
        text += &site.original.replace("[cluster.pitstop-sim", &format!("[cluster.'{with_ssh}'"));
        text += &format!("[cluster.'{with_ssh}'.hosts]\naccess = 'ssh'\n");

        for table in with_window {
            text += &format!("[[cluster.'{table}'.window]]\n{}", closed_window());
        }
        site.replace_config(&text);

        let boot_id = site.node(WORKER).boot_id;
        let ended = reboot(&site, number, context);
        let effect = match (site.node(WORKER).boot_id != boot_id, ended.code) {
            (true, 0) if ended.mentions("hides these settings") => Some(Effect::Warns),
            (true, 0) if ended.mentions("only for unknown contexts") => Some(Effect::Lists),
            (true, 0) => Some(Effect::Reboots),
            (false, _) if ended.mentions("window is closed") || ended.mentions("window closed") => {
                Some(Effect::Waits)
            }
            (false, 2) => Some(Effect::Refuses),
            _ => None,
        };

        if effect != Some(expected) {
            wrong.push(format!("{row:?}: {effect:?}: {:.300}{:.300}", ended.stderr, ended.stdout));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn shared_file_on_a_laptop() {
    assert_effects(|site, _, _| site.run("reboot worker-1 --yes"));
}

#[test]
fn shared_file_through_the_chart() {
    require!("helm");
    let (webhook, messages) = start_webhook_server();
    assert_effects(|site, number, context| {
        let mut helm = Command::new("helm");
        helm.args([
            "template",
            "packaging/chart",
            "--kube-version=1.34.0",
            "--show-only=templates/configmap.yaml",
        ]);
        helm.arg(format!("--set=clusterName={context}"))
            .arg(format!("--set-file=config={}", site.path("config.toml").display()));

        let rendered = Ended::of(&mut helm);
        let Some((_, config)) = rendered.stdout.split_once("config.toml: |") else { return rendered };
        site.replace_config(config);

        let ended = Ended::of(
            site.runner(&format!("job-{number}"), "runner reboot worker-1").env("PITSTOP_WEBHOOK", &webhook),
        );
        if ROWS[number].4 == Effect::Warns {
            assert!(rendered.mentions("WARNING"), "{rendered:?}");
            assert!(messages.try_iter().any(|message| message.contains("hides these settings")));
        }
        ended
    });
}
