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
    ["prod_eu", "Prod-EU", "prodeu", "prod.eu", "prod-eu ", "prod\u{2013}eu", "prdo-eu", "prod-ue", "prod-e"];

fn config(text: &str) -> Config {
    parse(text, Path::new("c.toml")).unwrap_or_else(|failure| panic!("{text}: {failure}"))
}

fn defects(text: &str, kubeconfig: &[&str]) -> usize {
    let kubeconfig: Vec<String> = kubeconfig.iter().map(|name| (*name).to_owned()).collect();
    config(text).unapplied_safeguards(CONTEXT, &kubeconfig).len()
}

/// Returns everything that limits a run in [`CONTEXT`], or `None` if the configuration stops it.
fn effect(text: &str) -> Option<String> {
    let config = parse(text, Path::new("c.toml")).ok()?;
    let table = config.cluster(CONTEXT);
    let mut service = table.service_options();
    service.health.checks = config.health_checks(CONTEXT).ok()?;
    if !config.unapplied_safeguards(CONTEXT, &[]).is_empty() || !service.miswritten_commands().is_empty() {
        return None;
    }
    let read_only = config.read_only.is_everywhere() || config.read_only_glob(CONTEXT, &[]).is_some();
    let policy = Policy { read_only, protected: config.protected.clone(), context: CONTEXT.into() };
    let (probes, components) = (config.probes(CONTEXT), config.components(CONTEXT));
    let limits = (policy.is_protected(), policy.read_only, table.timing(), table.etcd.backup);
    Some(format!("{limits:?} {service:?} {probes:?} {components:?}"))
}

/// Returns `text` with each key, placeholder and context name misspelled in turn, and as other editors save it.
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
        ["", other_check, "[cluster.'prod-eu'.ssh]\nuser = 'ops'\n", "[cluster.'*'.ssh]\nuser = 'ops'\n"]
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
fn safeguards_of_other_known_clusters_are_no_error() {
    let (staging, sibling) = (WINDOW.replace(CONTEXT, "staging"), WINDOW.replace(CONTEXT, "prod-eu2"));
    let check = "[[health_check]]\nname = 'db'\ncommand = ['true']\ncontexts = ['stag*']\n";
    for text in [staging.as_str(), check] {
        assert_eq!(defects(text, &[]), 1, "{text}");
        assert_eq!(defects(text, &["staging"]), 0, "{text}");
        for declared in ["staging", "st*", "*"] {
            assert_eq!(defects(&format!("other_contexts = ['{declared}']\n{text}"), &[]), 0, "{text}");
        }
    }
    assert_eq!(defects(&format!("{staging}{sibling}[cluster.prod-eu]\n"), &[]), 0);
    assert_eq!(defects("protected = ['*live*']\n[cluster.staging.ssh]\nuser = 'ops'\n", &[]), 0);
}

#[test]
fn declaration_does_not_excuse_a_misspelling_of_the_context() {
    let text = format!("other_contexts = ['*']\n{}", WINDOW.replace(CONTEXT, "prod_eu"));
    assert_eq!(defects(&text, &[]), 1);
    let check = "[[cluster.prod-eu.health_check]]\nname = 'db'\ncommand = ['true']\ncontexts = ['staging']\n";
    assert_eq!(defects(check, &["staging"]), 1, "the table and contexts exclude each other");
}

#[test]
fn own_table_that_lacks_a_safeguard_of_the_fallback_is_reported() {
    let fallback = WINDOW.replace(CONTEXT, "*");
    assert!(config(&format!("{fallback}[cluster.prod-eu]\n")).not_inherited(CONTEXT).is_some());
    assert_eq!(config(&format!("{fallback}{WINDOW}")).not_inherited(CONTEXT), None);
    assert_eq!(config(&fallback).not_inherited(CONTEXT), None);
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
        ("prod_eu", (true, 1)),
        ("prdo-eu", (true, 1)),
        ("live", (false, 1)),
    ] {
        assert_eq!(outcome(glob), expected, "{glob}");
    }
    assert_eq!(defects("other_contexts = ['live']\nread_only = ['live']", &kubeconfig), 0);
    for text in ["read_only = 'prod-eu'", "[cluster.prod-eu]\nread_only = true"] {
        assert!(parse(text, Path::new("c.toml")).is_err(), "{text}");
    }
}
