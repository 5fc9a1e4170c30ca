//! Each safeguard, with its usual misspellings, takes effect or is an error.

use crate::config::{Config, parse};
use crate::domain::Policy;
use std::path::Path;

const CONTEXT: &str = "prod-eu";
const WINDOW: &str =
    "[[cluster.'prod-eu'.window]]\ndays = ['mon-fri']\nfrom = '02:00'\nto = '03:00'\nzone = 'UTC'\n";

/// One correct configuration for each safeguard.
const SAFEGUARDS: [&str; 14] = [
    WINDOW,
    "protected = ['prod-eu']\n",
    "read_only = true\n",
    "read_only = ['prod-eu']\n",
    "[[health_check]]\nname = 'db'\ncommand = ['check', '{node}']\ncontexts = ['prod-eu']\n",
    "[[cluster.'prod-eu'.health_check]]\nname = 'db'\npromql = 'up'\nat_least = 1\n",
    "[[probe]]\nurl = 'http://web.test'\ncontexts = ['prod-eu']\n",
    "[[component]]\nname = 'db'\nselector = 'a=b'\nexpected = 1\ncontexts = ['prod-eu']\n",
    "[cluster.'prod-eu'.around]\nbefore = ['shift']\nafter = ['shift']\n",
    "[cluster.'prod-eu'.around]\nbefore_node = ['noout', '{node}']\nafter_node = ['out', '{address}']\n",
    "[cluster.'prod-eu'.monitoring]\nalertmanager = 'http://am.test'\nblock_on = ['severity=\"critical\"']\n",
    "[cluster.'prod-eu'.etcd.backup]\nmax_age = '25h'\n",
    "[cluster.'prod-eu'.replace]\ncheck = ['plan']\n",
    "[cluster.'prod-eu'.command.swap]\nargv = ['apply']\nbefore = ['plan']\ncheck = ['plan']\n",
];

const CONTEXT_TYPOS: [&str; 9] =
    ["prod_eu", "prod.eu", "admin@prod-eu", "Prod-EU", "prodeu", "prod-eu ", "prdo-eu", "prod-ue", "prod-e"];

fn config(text: &str) -> Config {
    parse(text, Path::new("c.toml")).unwrap_or_else(|failure| panic!("{text}: {failure}"))
}

fn defects(text: &str, kubeconfig: &[&str]) -> usize {
    let kubeconfig: Vec<String> = kubeconfig.iter().map(|name| (*name).to_owned()).collect();
    config(text).missed_safeguards(CONTEXT, &kubeconfig).defects.len()
}

/// Returns everything that limits a run in [`CONTEXT`], or `None` if the configuration is refused or causes a
/// warning.
fn effect(text: &str) -> Option<String> {
    let config = parse(text, Path::new("c.toml")).ok()?;
    let table = config.cluster(CONTEXT);
    let mut service = table.service_options();
    service.health.checks = config.health_checks(CONTEXT).ok()?;
    service.review_commands();

    let missed = config.missed_safeguards(CONTEXT, &[]);
    if !missed.defects.is_empty() || !missed.warnings.is_empty() || !service.warnings.is_empty() {
        return None;
    }

    let read_only = config.read_only.is_everywhere() || config.read_only_glob(CONTEXT, &[]).is_some();
    let policy = Policy { read_only, protected: config.protected.clone(), context: CONTEXT.into() };
    let probes = config.probes(CONTEXT);
    let components = config.components(CONTEXT);
    let limits = (policy.is_protected(), policy.read_only, table.timing(), table.etcd.backup);
    Some(format!("{limits:?} {service:?} {probes:?} {components:?}"))
}

/// Returns `text` with each key, placeholder and context name misspelled in turn, and as other editors save
/// it.
fn misspellings(text: &str) -> Vec<String> {
    let mut all: Vec<String> = CONTEXT_TYPOS.iter().map(|typo| text.replace(CONTEXT, typo)).collect();
    let keys = text.lines().filter_map(|line| match line.strip_prefix('[') {
        Some(header) => header.trim_matches(['[', ']']).rsplit('.').next().filter(|key| *key != "swap"),
        None => line.split(" = ").next(),
    });
    for key in keys.chain(["cluster", "{node}", "{address}"]) {
        let typos = [format!("{key}s"), key.to_uppercase(), key.replace('_', "-"), key.replace('_', "")];
        let typos = if key.starts_with('{') { &typos[1..2] } else { &typos[..] };
        all.extend(typos.iter().map(|typo| text.replacen(key, typo, 1)));
    }

    all.push(text.replace("[[", "[").replace("]]", "]"));
    all.push(text.replace("['", "'").replace("']\n", "'\n"));
    all.push(text.replace('\'', "\u{2019}"));
    all.push(text.replace('\n', "\r\n"));
    all
}

#[test]
fn misspelled_safeguard_takes_effect_or_is_an_error() {
    // Other settings of the context may be spelled correctly, or be in the fallback table.
    let other_check = "[[cluster.'prod-eu'.health_check]]\nname = 'other'\ncommand = ['true']\n";
    for rest in
        ["", other_check, "[cluster.'prod-eu'.ssh]\nuser = 'ops'\n", "[cluster.'*'.ssh]\nenabled = true\n"]
    {
        for text in SAFEGUARDS {
            let intended = effect(&format!("{text}{rest}")).expect(text);
            assert_ne!(Some(&intended), effect(rest).as_ref(), "{text}");
            for typo in misspellings(text) {
                let found = effect(&format!("{typo}{rest}"));
                assert!(found.is_none_or(|found| found == intended), "silently dropped:\n{typo}{rest}");
            }
        }
    }
}

#[test]
fn read_only_applies_to_its_contexts_and_fails_closed() {
    let kubeconfig = [CONTEXT, "prod-eu2", "staging"];
    let outcome = |glob: &str| {
        let text = format!("read_only = ['{glob}']");
        let is_read_only = config(&text).read_only_glob(CONTEXT, &kubeconfig.map(str::to_owned)).is_some();
        (is_read_only, defects(&text, &kubeconfig))
    };

    for (glob, expected) in [
        (CONTEXT, (true, 0)),
        ("PROD-*", (true, 0)),
        ("staging", (false, 0)),
        ("prod-eu2", (false, 0)),
        ("admin@prod-eu", (true, 0)),
        ("prdo-eu", (true, 0)),
        ("live", (false, 0)),
    ] {
        assert_eq!(outcome(glob), expected, "{glob}");
    }

    assert_eq!(defects("other_contexts = ['live']\nread_only = ['live']", &kubeconfig), 0);
    for text in ["read_only = 'prod-eu'", "[cluster.prod-eu]\nread_only = true"] {
        assert!(parse(text, Path::new("c.toml")).is_err(), "{text}");
    }
}

#[test]
fn most_specific_table_applies() {
    let names = [CONTEXT, "PROD-e?", "prod-e*", "prod-*", "*-eu", "*"];
    for first in 0..names.len() {
        let text: String = names[first..].iter().map(|name| format!("[cluster.'{name}']\n")).collect();
        assert_eq!(config(&text).table_name(CONTEXT), Some(names[first]));
    }
}

#[test]
fn similar_name_is_no_typo_if_its_context_is_known() {
    for (name, declared) in [("prod-eus", "'prod-*'"), ("admin@prod-eu", "'admin@prod-eu', 'prod-eu'")] {
        let text = WINDOW.replace(CONTEXT, name);
        assert_eq!((defects(&text, &[CONTEXT]), defects(&text, &[CONTEXT, name])), (1, 0), "{name}");
        assert_eq!(defects(&format!("other_contexts = [{declared}]\n{text}"), &[]), 0, "{name}");
    }
}

#[test]
fn entry_that_excludes_its_own_table_is_reported() {
    let config = config(&format!("{WINDOW}contexts = ['staging']"));
    assert_eq!(config.missed_safeguards(CONTEXT, &["staging".to_owned()]).warnings.len(), 1);
}
