//! Loads the configuration. Environment variables and flags override the TOML file, which overrides the defaults.
//!
//! An unknown key is an error that reports the file, line and key, so that a misspelled `protected` cannot go
//! unnoticed.

mod file;
mod mistake;
mod notify;
mod places;
mod probe;
mod service;
mod ssh;

pub use file::{ClusterConfig, Config, EtcdConfig, KeyPreset, SnapshotConfig, Span, ThemeName, TimingConfig};
pub use notify::{NotifyConfig, WindowConfig};
pub use places::{config_path, holder, resolve, state_dir};
pub use probe::{ComponentConfig, ProbeConfig};
pub use service::{BmcConfig, BmcKind, By, CommandConfig, RebootConfig, ReplaceConfig};
pub use ssh::SshConfig;

use crate::domain::decode::decode;
use crate::domain::report::{FailureKind, Report};
use std::path::{Path, PathBuf};

/// Loads the configuration file.
///
/// If `explicit_path` is given, the file must exist. Otherwise the default location is used, and a missing file yields
/// the default configuration.
pub fn load(named: Option<&Path>) -> Result<Config, Report> {
    let path = match named {
        Some(path) => path.to_owned(),
        None => match config_path() {
            Some(path) if path.exists() => path,
            _ => return Ok(Config::default()),
        },
    };
    let unread = |why: String| {
        Report::new(FailureKind::Local, format!("the configuration {} cannot be read: {why}", path.display()))
    };
    let bytes = std::fs::read(&path)
        .map_err(|error| unread(error.to_string()).hint("check --config and PITSTOP_CONFIG"))?;
    let text = decode(&bytes).map_err(unread)?;
    parse(&text, &path)
}

/// Parses a configuration. `path` is used in error messages, and relative paths are resolved against its directory.
pub fn parse(text: &str, path: &Path) -> Result<Config, Report> {
    let mut config: Config = toml::from_str(text).map_err(|error| mistake::explain(text, path, &error))?;
    config.path = Some(path.to_owned());
    let base = path.parent().map_or_else(PathBuf::new, Path::to_owned);
    config.notify.resolve(&base);
    config.probe.iter_mut().for_each(|probe| probe.resolve(&base));
    for cluster in config.cluster.values_mut() {
        cluster.resolve(&base);
    }
    Ok(config)
}

/// The annotated sample configuration.
pub const SAMPLE: &str = include_str!("../assets/config.toml");

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(text: &str) -> Result<Config, Report> {
        parse(text, Path::new("/etc/pitstop/config.toml"))
    }

    #[test]
    fn an_unknown_key_is_named_with_file_and_line() {
        let error = at("theme = \"dark\"\nprotectd = [\"*prod*\"]\n").unwrap_err();
        assert!(
            error
                .message
                .starts_with("/etc/pitstop/config.toml:2: there is no key protectd: did you mean protected?"),
            "{error}"
        );
        let error = at("[cluster.\"*\".ssh]\nuser = \"ops\"\npasword = \"x\"\n").unwrap_err();
        assert!(error.message.starts_with("/etc/pitstop/config.toml:3: unknown field `pasword`"), "{error}");
    }

    #[test]
    fn a_wrong_value_is_named_too() {
        let error = at("theme = \"pink\"\n").unwrap_err();
        assert!(error.message.contains(":1: unknown variant `pink`"), "{error}");
        let error = at("[cluster.\"*\".timing]\nsettle = \"ten\"\n").unwrap_err();
        assert!(error.message.contains(":2: \"ten\" is not a duration"), "{error}");
    }

    #[test]
    fn the_context_has_its_own_table_or_the_common_one() {
        let config = at("[cluster.\"*\"]\nmaintenance_namespace = \"ops\"\n[cluster.east]\n").unwrap();
        assert_eq!(config.cluster("west").maintenance_namespace, "ops");
        assert_eq!(config.cluster("east").maintenance_namespace, "kube-system");
    }

    #[test]
    fn relative_paths_start_at_the_file() {
        let config =
            at("[cluster.\"*\".snapshot]\ndir = \"snaps\"\n[cluster.\"*\".etcd]\nca = \"/pki/ca.crt\"\n");
        let cluster = config.unwrap().cluster("any");
        assert_eq!(cluster.snapshot.dir.as_deref(), Some(Path::new("/etc/pitstop/snaps")));
        assert_eq!(cluster.etcd.ca.as_deref(), Some(Path::new("/pki/ca.crt")));
    }

    #[test]
    fn the_sample_says_the_defaults() {
        let sample = parse(SAMPLE, Path::new("/sample/config.toml")).unwrap();
        let default = Config::default();
        assert_eq!(sample.theme, default.theme);
        assert_eq!(sample.keys, default.keys);
        assert_eq!(sample.protected, ["*prod*"]);
        let (sample, default) = (sample.cluster("any"), ClusterConfig::default());
        assert_eq!(sample.timing, default.timing);
        assert_eq!(sample.maintenance_namespace, default.maintenance_namespace);
        assert_eq!(sample.etcd.access, default.etcd.access);
        assert_eq!(sample.timing.settle.0, Duration::from_secs(10));
    }

    #[test]
    fn a_named_file_must_exist() {
        let error = load(Some(Path::new("/nonexistent/config.toml"))).unwrap_err();
        assert!(error.message.contains("/nonexistent/config.toml cannot be read"), "{error}");
    }
}
