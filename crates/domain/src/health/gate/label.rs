//! The names under which checks are shown.

use super::GateId;

/// Returns a check's name without the rule code that some stored names start with, such as `V7-`.
pub fn check_label(id: &GateId) -> &str {
    match id.as_str().split_once('-') {
        Some((code, name)) if code.starts_with(|ch: char| ch.is_ascii_uppercase()) => name,
        _ => id.as_str(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_labels_omit_rule_codes() {
        assert_eq!([&GateId::OneMinor, &GateId::EtcdQuorum].map(check_label), ["one-minor", "etcd-quorum"]);
    }
}
