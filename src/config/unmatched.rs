//! Finds the settings that refer to a context or node that does not exist, and therefore have no effect.

use super::Config;
use crate::domain::NodeName;
use crate::domain::base::text::{matches_glob, prefixed};
use crate::domain::base::typo::did_you_mean;

/// A context glob and the setting that contains it.
struct ContextPattern<'a> {
    setting: String,
    glob: &'a str,
}

impl ContextPattern<'_> {
    fn matches(&self, context: &str) -> bool {
        matches_glob(&self.glob.to_lowercase(), &context.to_lowercase())
    }

    fn describe(&self, contexts: &[String]) -> String {
        let subject = format!("{:?} in {}", self.glob, self.setting);
        describe(&subject, "kubeconfig context", self.glob, contexts)
    }
}

fn describe(subject: &str, noun: &str, name: &str, known: &[String]) -> String {
    let suggestion = did_you_mean(name, known.iter().map(String::as_str));
    format!("{subject} matches no {noun}{}", prefixed("; ", suggestion))
}

impl Config {
    /// Returns the globs of `protected`, `read_only` and all `contexts` keys that match none of `contexts`.
    fn unmatched_patterns(&self, contexts: &[String]) -> Vec<ContextPattern<'_>> {
        let probes = self.probe.iter().chain(self.cluster.values().flat_map(|cluster| &cluster.probe));
        let components =
            self.component.iter().chain(self.cluster.values().flat_map(|cluster| &cluster.component));
        let checks =
            self.health_check.iter().chain(self.cluster.values().flat_map(|cluster| &cluster.health_check));

        let mut settings = vec![
            ("protected".to_owned(), self.protected.as_slice()),
            ("read_only".to_owned(), self.read_only.globs()),
        ];
        let mut add = |kind, name: &str, globs| settings.push((format!("contexts of {kind} {name}"), globs));
        probes.for_each(|probe| add("probe", &probe.spec.name, probe.contexts.as_slice()));
        components
            .for_each(|component| add("component", &component.spec.name, component.contexts.as_slice()));
        checks.for_each(|health| add("health check", &health.check.name, health.contexts.as_slice()));

        for config in &self.window {
            add("window", &config.window.summary(), config.contexts.as_slice());
        }

        let patterns = settings.into_iter().flat_map(|(setting, globs)| {
            globs.iter().map(move |glob| ContextPattern { setting: setting.clone(), glob })
        });
        patterns.filter(|pattern| !contexts.iter().any(|context| pattern.matches(context))).collect()
    }

    /// Describes every setting that refers to a context that is not among `contexts`.
    pub fn unmatched_contexts(&self, contexts: &[String]) -> Vec<String> {
        let table = |name| describe(&format!("[cluster.{name:?}]"), "kubeconfig context", name, contexts);
        let patterns = self.unmatched_patterns(contexts);
        let patterns = patterns.iter().map(|pattern| pattern.describe(contexts));
        self.unused_tables(contexts).map(table).chain(patterns).collect()
    }

    /// Describes every key in the tables of `context` that should be one of `nodes` but is not.
    pub fn unmatched_nodes(&self, context: &str, nodes: &[String]) -> Vec<String> {
        let (Some(table), config) = (self.table_name(context), self.cluster(context)) else {
            return Vec::new();
        };

        let is_node = |name: &NodeName| nodes.iter().any(|node| node == name.as_str());
        // The members of an external etcd are not nodes, and their names are arbitrary.
        let endpoints = &config.etcd.endpoints;
        let is_external = |name: &NodeName| {
            endpoints.contains_key(name)
                && !endpoints.keys().any(is_node)
                && did_you_mean(name.as_str(), nodes.iter().map(String::as_str)).is_none()
        };

        let keys = (config.ssh.addresses.keys().map(|name| ("ssh.addresses", name)))
            .chain(endpoints.keys().map(|name| ("etcd.endpoints", name)))
            .chain(config.bmc.keys().map(|name| ("bmc", name)));
        let unmatched = keys.filter(|(_, name)| !is_node(name) && !is_external(name));
        let describe_key = |(key, name): (&str, &NodeName)| {
            let subject = format!("{:?} in [cluster.{table:?}.{key}]", name.as_str());
            describe(&subject, &format!("node in {context}"), name.as_str(), nodes)
        };
        unmatched.map(describe_key).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, parse};
    use std::path::Path;

    fn config(text: &str) -> Config {
        parse(text, Path::new("c.toml")).unwrap()
    }

    #[test]
    fn reports_contexts_that_do_not_exist() {
        let config = config(
            "protected = ['PROD*', 'stagng']\n\
             [[component]]\nname = 'gateway'\nselector = 'a=b'\nexpected = 3\ncontexts = ['prod_eu', 'prod-*']\n\
             [[cluster.lab.probe]]\nname = 'web'\nurl = 'http://web.test'\ncontexts = ['test-*']\n",
        );

        let contexts = ["prod-eu", "staging"].map(str::to_owned);
        let misspelled = "\"prod_eu\" in contexts of component gateway matches no kubeconfig context; did you mean prod-eu?";
        let expected = [
            "[cluster.\"lab\"] matches no kubeconfig context",
            "\"stagng\" in protected matches no kubeconfig context; did you mean staging?",
            "\"test-*\" in contexts of probe web matches no kubeconfig context",
            misspelled,
        ];
        assert_eq!(config.unmatched_contexts(&contexts), expected);
    }

    #[test]
    fn reports_nodes_that_do_not_exist() {
        let nodes = ["cp-1", "cp-2"].map(str::to_owned);
        let unmatched = |text: &str| config(text).unmatched_nodes("lab", &nodes);
        for (table, text) in [
            ("ssh.addresses", "[cluster.lab.ssh.addresses]\ncp1 = 'a'\ncp-2 = 'b'"),
            ("etcd.endpoints", "[cluster.lab.etcd.endpoints]\ncp1 = 'a:1'"),
            ("bmc", "[cluster.lab.bmc.cp1]\nkind = 'ipmi'\nhost = 'a'\nuser = 'b'"),
        ] {
            let expected =
                format!("\"cp1\" in [cluster.\"lab\".{table}] matches no node in lab; did you mean cp-1?");
            assert_eq!(unmatched(text), [expected]);
        }

        let external =
            "[cluster.lab.etcd.endpoints]\netcd-a = 'a:1'\n[cluster.lab.ssh.addresses]\netcd-a = 'a'";
        assert!(unmatched(external).is_empty());
    }
}
