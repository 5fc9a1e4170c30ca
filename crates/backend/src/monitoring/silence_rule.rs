//! The matchers of a configured silence, in which `{node}` and `{address}` stand for the node under
//! maintenance.

use super::Labels;
use super::matcher::{Matchers, Term, describe_invalid, parse_terms};
use serde::Deserialize;
use std::fmt;

const NODE: &str = "{node}";
const ADDRESS: &str = "{address}";

/// One entry of `silence`, which becomes one silence.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct SilenceRule {
    text: String,
    terms: Vec<Term>,
}

impl SilenceRule {
    /// Returns the matchers for one node, or `None` if they need an address and it has none.
    pub(super) fn expand(&self, node: &str, address: Option<&str>) -> Option<Vec<Term>> {
        let expand = |term: &Term| {
            let literal = |text: &str| if term.is_regex { regex::escape(text) } else { text.to_owned() };
            let mut value = term.value.replace(NODE, &literal(node));
            if value.contains(ADDRESS) {
                let address = literal(address?);
                // An IPv6 address has brackets if a port follows it.
                let address = match (address.contains(':'), term.is_regex) {
                    (true, true) => format!(r"\[?{address}\]?"),
                    (true, false) if value.contains("{address}:") => format!("[{address}]"),
                    _ => address,
                };
                value = value.replace(ADDRESS, &address);
            }
            Some(Term { value, ..term.clone() })
        };
        self.terms.iter().map(expand).collect()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let rule = Self { text: text.trim().to_owned(), terms: parse_terms(text, &[NODE, ADDRESS])? };
        let terms = rule.expand("node-1", Some("10.0.0.1")).unwrap_or_default();
        let sample = Matchers::compile(text, &terms, Matchers::MAX_MEMORY)?;
        let watchdog = [("alertname", "Watchdog"), ("severity", "none")];
        let watchdog: Labels = watchdog.map(|(name, value)| (name.to_owned(), value.to_owned())).into();

        if !sample.is_selective() {
            return Err(
                "it would silence nearly every alert; add a matcher that names a label's value".to_owned()
            );
        }
        if sample.matches(&watchdog) {
            return Err("it would silence Watchdog, which must always fire".to_owned());
        }
        Ok(rule)
    }
}

impl TryFrom<String> for SilenceRule {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).map_err(|reason| describe_invalid(&text, &reason))
    }
}

impl fmt::Display for SilenceRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::base::text::join;

    #[test]
    fn fills_in_the_node() {
        for (text, address, expected) in [
            ("{node={node}, cluster=eu}", None, Some(r#"node="a.b" cluster="eu""#)),
            (r#"pod=~"osd-{node}-.*""#, None, Some(r#"pod=~"osd-a\\.b-.*""#)),
            (r#"instance="{address}:9100""#, Some("fd00::1"), Some(r#"instance="[fd00::1]:9100""#)),
            (r#"instance=~"{address}(:.+)?""#, Some("fd00::1"), Some(r#"instance=~"\\[?fd00::1\\]?(:.+)?""#)),
            (r#"instance="{address}""#, None, None),
        ] {
            let terms = SilenceRule::try_from(text.to_owned()).unwrap().expand("a.b", address);
            assert_eq!(terms.map(|terms| join(terms, " ")).as_deref(), expected, "{text}");
        }
    }
}
