//! Probes (`[[probe]]`) and components (`[[component]]`) that are monitored during a run.

use super::Span;
use crate::domain::base::selector;
use crate::domain::base::text::matches_glob;
use crate::domain::health::checklist::{ComponentSpec, ExpectedCount};
use crate::domain::health::probe::{Budget, ProbePace, compare};
use crate::domain::{ProbeSpec, ProbeTarget};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// A probe and the context globs that it applies to. An empty list matches every context.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawProbe")]
pub struct ProbeConfig {
    pub spec: ProbeSpec,
    pub(super) contexts: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawProbe {
    name: Option<String>,
    url: String,
    interval: Option<Span>,
    timeout: Option<Span>,
    count: Option<u32>,
    concurrency: Option<usize>,
    failed: Option<u8>,
    slow: Option<u8>,
    slow_after: Option<Span>,
    window: Option<Span>,
    ca: Option<PathBuf>,
    #[serde(default)]
    contexts: Vec<String>,
}

impl TryFrom<RawProbe> for ProbeConfig {
    type Error = String;

    fn try_from(raw: RawProbe) -> Result<Self, String> {
        let pace = ProbePace::default();
        let budget = Budget::default();
        let target = ProbeTarget::parse(&raw.url)?;
        let name = match raw.name {
            Some(name) if name.trim().is_empty() => return Err("probe name must not be empty".to_owned()),
            Some(name) => crate::domain::base::text::sanitize(&name),
            None => target.host(),
        };

        let pace = ProbePace {
            interval: raw.interval.map_or(pace.interval, |span| span.0),
            timeout: raw.timeout.map_or(pace.timeout, |span| span.0),
            count: raw.count.unwrap_or(pace.count),
            concurrency: raw.concurrency.unwrap_or(pace.concurrency),
        };

        let budget = Budget {
            failed: raw.failed.unwrap_or(budget.failed),
            slow: raw.slow.unwrap_or(budget.slow),
            slow_after: raw.slow_after.map(|span| span.0),
            window: raw.window.map_or(budget.window, |span| span.0),
        };

        if pace.interval < compare::MIN_INTERVAL || pace.timeout.is_zero() || budget.window.is_zero() {
            return Err(format!(
                "probe {name}: interval must be at least 50ms; timeout and window must not be 0"
            ));
        }
        if !(1..=100_000).contains(&pace.count) || !(1..=64).contains(&pace.concurrency) {
            return Err(format!("probe {name}: count must be 1-100000 and concurrency 1-64"));
        }
        if budget.failed > 100 || budget.slow > 100 {
            return Err(format!("probe {name}: failed and slow must be percentages (0-100)"));
        }

        let spec = ProbeSpec { name, target, pace, budget, ca: raw.ca, is_ad_hoc: false };
        Ok(Self { spec, contexts: raw.contexts })
    }
}

impl ProbeConfig {
    /// Resolves the CA path against `base`.
    pub(super) fn resolve_paths(&mut self, base: &Path) {
        self.spec.ca.iter_mut().for_each(|path| *path = super::paths::resolve_path(path, base));
    }

    /// Returns `true` if the probe applies to `context`.
    pub(super) fn applies_to(&self, context: &str) -> bool {
        matches_context(&self.contexts, context)
    }
}

/// Returns whether the globs select `context`. As in `protected`, case is ignored. An empty list selects
/// every context.
pub(super) fn matches_context(contexts: &[String], context: &str) -> bool {
    let context = context.to_lowercase();
    contexts.is_empty() || contexts.iter().any(|pattern| matches_glob(&pattern.to_lowercase(), &context))
}

/// A checklist component and the context globs that it applies to. An empty list matches every context.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawComponent")]
pub struct ComponentConfig {
    pub spec: ComponentSpec,
    pub(super) contexts: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawComponent {
    name: String,
    namespace: Option<String>,
    selector: String,
    expected: RawExpectedCount,
    #[serde(default)]
    contexts: Vec<String>,
}

/// The `expected` key of a component: a number, `"nodes"` or `"control-plane"`.
#[derive(Deserialize)]
#[serde(untagged)]
enum RawExpectedCount {
    Count(usize),
    Word(String),
}

impl TryFrom<RawComponent> for ComponentConfig {
    type Error = String;

    fn try_from(raw: RawComponent) -> Result<Self, String> {
        let name = raw.name;
        let selector = selector::parse(&raw.selector)
            .map_err(|error| format!("invalid selector for component {name}: {error}"))?;
        let expected = match raw.expected {
            RawExpectedCount::Count(count) => ExpectedCount::Count(count),
            RawExpectedCount::Word(keyword) if keyword == "nodes" => ExpectedCount::Nodes,
            RawExpectedCount::Word(keyword) if keyword == "control-plane" => ExpectedCount::ControlPlanes,
            RawExpectedCount::Word(_) => {
                return Err(format!(
                    "component {name}: expected must be \"nodes\", \"control-plane\" or a number"
                ));
            }
        };
        let namespace = raw.namespace.unwrap_or_else(|| "kube-system".to_owned());
        Ok(Self { spec: ComponentSpec { name, namespace, selector, expected }, contexts: raw.contexts })
    }
}

impl ComponentConfig {
    /// Returns `true` if the component applies to `context`.
    pub(super) fn applies_to(&self, context: &str) -> bool {
        matches_context(&self.contexts, context)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, parse};
    use crate::domain::health::checklist::ExpectedCount;
    use std::path::Path;
    use std::time::Duration;

    fn parse_config(text: &str) -> Result<Config, String> {
        parse(text, Path::new("/etc/pitstop/config.toml")).map_err(|failure| failure.message)
    }

    #[test]
    fn combines_global_and_context_entries() {
        let config = parse_config(
            "[[probe]]\nurl = \"http://web/x?token=topsecret\"\nca = \"ca.pem\"\n\
             [[probe]]\nname = \"east only\"\nurl = \"tcp://db:5432\"\ncontexts = [\"east*\"]\ninterval = \"2s\"\n\
             [[component]]\nname = \"gateway\"\nnamespace = \"edge\"\nselector = \"app=gateway\"\nexpected = 3\n\
             [[cluster.west.probe]]\nurl = \"dns://example.org\"\n\
             [[cluster.west.component]]\nname = \"agent\"\nselector = \"app=agent\"\nexpected = \"nodes\"\n",
        )
        .expect("a configuration");

        let names = |context: &str| -> Vec<String> {
            config.probes(context).into_iter().map(|spec| spec.name).collect()
        };
        assert_eq!(names("east-1"), ["web", "east only"]);
        assert_eq!(names("west"), ["web", "example.org"]);
        assert_eq!(config.probes("east-1")[1].pace.interval, Duration::from_secs(2));
        assert_eq!(config.probes("x")[0].ca.as_deref(), Some(Path::new("/etc/pitstop/ca.pem")));

        let components = config.components("west");
        assert_eq!(components[0].expected, ExpectedCount::Count(3));
        assert_eq!(
            (components[1].namespace.as_str(), components[1].expected),
            ("kube-system", ExpectedCount::Nodes)
        );
        assert!(!format!("{config:?}").contains("topsecret"));
    }

    #[test]
    fn rejects_invalid_entries_without_leaking_url() {
        for (text, expected) in [
            ("[[probe]]\nurl = \"ftp://topsecret\"\n", "a probe must be http://"),
            ("[[probe]]\nurl = \"http://w\"\ninterval = \"1ms\"\n", "interval must be at least 50ms"),
            ("[[probe]]\nurl = \"http://w\"\nfailed = 101\n", "percentages"),
            ("[[probe]]\nurl = \"http://w\"\nfailled = 1\n", "unknown key failled; did you mean failed?"),
            (
                "[[component]]\nname = \"x\"\nselector = \"a=b\"\nexpected = \"all\"\n",
                "\"nodes\", \"control-plane\"",
            ),
            (
                "[[component]]\nname = \"x\"\nselector = \"a in b\"\nexpected = 1\n",
                "invalid selector for component x",
            ),
        ] {
            let error = parse_config(text).expect_err(text);
            assert!(error.contains(expected) && !error.contains("topsecret"), "{error}");
        }
    }
}
