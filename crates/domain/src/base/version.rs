//! Parses Kubernetes versions such as `v1.36.3`, `1.36.3-1.1` and `v1.34.2+k3s1`.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The newest minor version whose upgrade rules pitstop implements. Later versions may add rules.
pub const NEWEST_KNOWN_MINOR: u32 = 38;

/// A Kubernetes 1.x version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Version {
    pub minor: u32,
    pub patch: u32,
}

impl Version {
    /// Parses a version and ignores any suffix. Returns `None` unless the major version is 1.
    pub fn parse_lenient(text: &str) -> Option<Self> {
        let (major, minor, patch) = parse_version(text.trim())?;
        (major == 1).then_some(Self { minor, patch })
    }

    /// Formats the version without the leading `v`, as in package versions.
    pub fn without_prefix(self) -> String {
        format!("1.{}.{}", self.minor, self.patch)
    }
}

impl_display!(Version, |version| "v{}", version.without_prefix());

impl FromStr for Version {
    type Err = String;

    /// Parses an upgrade target, which must be a full release version without a suffix.
    fn from_str(text: &str) -> Result<Self, String> {
        let version =
            Self::parse_lenient(text).ok_or_else(|| "Invalid version. Example: v1.36.3".to_owned())?;
        if text.trim().trim_start_matches('v') == version.without_prefix() {
            return Ok(version);
        }
        Err(format!("{text} is not a release version; specify one such as {version}"))
    }
}

impl_string_conversions!(Version);

/// Parses a server version such as `3.5.21` into major, minor and patch, ignoring any suffix.
pub fn parse_version(text: &str) -> Option<(u32, u32, u32)> {
    let mut parts = text.trim_start_matches('v').splitn(3, '.');
    let major = parts.next()?.parse().ok()?;
    let minor = parts.next()?.parse().ok()?;
    let patch = parts.next()?;
    let digits = patch.find(|c: char| !c.is_ascii_digit()).unwrap_or(patch.len());
    Some((major, minor, patch[..digits].parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_component_and_target_versions() {
        for text in ["v1.36.3", "1.36.3", " 1.36.3-1.1", "v1.36.3+k3s1", "1.36.3-150500.1.1"] {
            assert_eq!(Version::parse_lenient(text), Some(Version { minor: 36, patch: 3 }), "{text}");
        }
        assert_eq!(Version::parse_lenient("3.6.8-0"), None);
        assert_eq!("v1.36.3".parse(), Ok(Version { minor: 36, patch: 3 }));
        for text in ["v1.36.3-rc.1", "1.36", "latest", ""] {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
    }
}
