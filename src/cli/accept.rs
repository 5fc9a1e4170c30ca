//! Flags that accept a failing check or finding by name, with a reason.

use crate::domain::health::finding::acceptable_names;
use crate::domain::{GateId, Severity};
use clap::Args;

/// Failures to accept in advance
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct AcceptFlags {
    /// Accept an API outage until the node is back, if etcd needs it or it is the API endpoint
    #[arg(long)]
    pub accept_outage: bool,
    /// Continue despite this finding or check, and record the reason in the journal; can be repeated
    #[arg(long, value_name = "NAME=REASON", value_parser = parse_acceptance)]
    pub accept: Vec<(String, String)>,
}

/// Parses `NAME=REASON`. Fails if the name cannot be accepted or the reason is empty.
pub(super) fn parse_acceptance(text: &str) -> Result<(String, String), String> {
    let text = &crate::domain::base::text::sanitize(text);
    let (name, reason) = text.split_once('=').unwrap_or((text, ""));
    let name = name.trim();
    let reason = reason.trim();

    let id = GateId::from(name);
    if let (GateId::Unknown(_), Some(check)) = (&id, GateId::scope_of(name)) {
        let form = check.scoped_to("NAMESPACE", "NAME");
        return Err(format!(
            "cannot accept {name}; to accept it for one object, use --accept {form}=\"REASON\""
        ));
    }
    if let (Some(objection), Some(_)) = (id.unacceptable(false), id.unacceptable(true)) {
        let findings: Vec<GateId> = acceptable_names().collect();
        let objection =
            if id.weight() == Severity::Advisory { "it never blocks a run" } else { objection.message() };
        return Err(format!(
            "cannot accept {name}: {objection} (valid names are {}, and health:NAME for a health check)",
            GateId::join(&findings)
        ));
    }

    if reason.is_empty() {
        return Err(format!("a reason is required; use --accept {name}=\"REASON\""));
    }
    Ok((name.to_owned(), reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::health::gate::GateGroup;

    #[test]
    fn one_owner_is_accepted_by_namespace_and_name() {
        assert!(parse_acceptance("operator-health:data/db=x").is_ok());
        for name in ["db", "data/", "/db", "data/Ring/db", ""] {
            let error = parse_acceptance(&format!("operator-health:{name}=x")).unwrap_err();
            assert!(error.contains("NAMESPACE/NAME"), "{error}");
        }
    }

    #[test]
    fn only_empty_dirs_are_accepted_for_all_namespaces() {
        assert!(parse_acceptance("emptydir:*=x").is_ok());
        assert!(parse_acceptance("host-data:*=x").is_err() && parse_acceptance("last-replica:*=x").is_err());
    }

    #[test]
    fn upgrade_rules_are_never_described_as_advisory() {
        for rule in GateId::all_in(GateGroup::Upgrade) {
            assert_ne!(rule.weight(), Severity::Advisory, "{rule}");
        }
        let error = parse_acceptance("V7-one-minor=x").unwrap_err();
        assert!(error.contains("does not support upgrades that violate this rule"), "{error}");
        assert!(!parse_acceptance("no-such-check=x").unwrap_err().contains("it never blocks a run"));
        assert!(parse_acceptance("nodes-away=x").unwrap_err().contains("it never blocks a run"));
    }
}
