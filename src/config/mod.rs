//! Loads the configuration. Environment variables and flags override the TOML file, which overrides the
//! defaults.
//!
//! An unknown key is an error that reports the file, line and key, so that a misspelled `protected` cannot go
//! unnoticed.

mod contexts;
mod diagnostics;
mod file;
mod health;
mod hosts;
mod notify;
mod paths;
mod probe;
mod service;
mod ssh;
mod unmatched;

pub use file::{
    ClusterConfig, Config, EtcdConfig, KeyPreset, ReadOnly, RunnerConfig, SnapshotConfig, Span, ThemeName,
    TimingConfig,
};
pub use notify::{NotifyConfig, WindowConfig};
pub use paths::{config_path, holder_identity, resolve_path, state_dir};
pub use probe::{ComponentConfig, ProbeConfig};
pub use service::{BmcConfig, BmcKind, CommandConfig, RebootConfig, RebootExecutor, ReplaceConfig};
pub use ssh::SshConfig;

use crate::backend::input_file;
use crate::domain::base::decode::decode;
use crate::domain::{Failure, FailureKind};
use std::path::{Path, PathBuf};

/// Loads the configuration file.
///
/// If `explicit_path` is given, the file must exist. Otherwise the default location is used, and a missing
/// file yields the default configuration.
pub fn load(explicit_path: Option<&Path>) -> Result<Config, Failure> {
    let path = explicit_path.map(Path::to_owned).or_else(|| config_path().filter(|path| is_intended(path)));
    let Some(path) = path else { return Ok(Config::default()) };
    parse(&read(&path)?, &path)
}

/// Returns whether the file exists or may have been meant to. A broken link must not silently remove every
/// safeguard.
fn is_intended(path: &Path) -> bool {
    path.exists() || path.ancestors().any(|part| part.is_symlink() && !part.exists())
}

/// Reads the text of a configuration file.
pub fn read(path: &Path) -> Result<String, Failure> {
    let read_error = |reason: String| {
        let message = format!("could not read configuration file {}: {reason}", path.display());
        Failure::new(FailureKind::Local, message)
    };
    let bytes = input_file::read(path, input_file::CONFIGURATION).map_err(|error| {
        read_error(error.to_string()).with_hint("check --config, PITSTOP_CONFIG and any link in the path")
    })?;

    let text = decode(&bytes).map_err(read_error)?;
    Ok(text)
}

/// Parses a configuration. `path` is used in error messages, and relative paths are resolved against its
/// directory.
pub fn parse(text: &str, path: &Path) -> Result<Config, Failure> {
    // A multi-line string would keep the carriage returns, and a shell would run them as commands.
    let text = &text.replace("\r\n", "\n");
    let explain = |error: toml::de::Error| diagnostics::explain_error(text, path, &error);
    let mut config: Config = toml::from_str(text).map_err(explain)?;
    config.written = contexts::WrittenKeys(toml::from_str(text).map_err(explain)?);
    config.path = Some(path.to_owned());
    let base = path.parent().map_or_else(PathBuf::new, Path::to_owned);
    config.notify.resolve_paths(&base);
    config.probe.iter_mut().for_each(|probe| probe.resolve_paths(&base));
    for cluster in config.cluster.values_mut() {
        cluster.resolve_paths(&base);
    }
    Ok(config)
}

/// The annotated sample configuration.
pub const SAMPLE: &str = include_str!("../../assets/config.toml");

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_config(text: &str) -> Result<Config, Failure> {
        parse(text, Path::new("/etc/pitstop/config.toml"))
    }

    #[test]
    fn unknown_key_error_has_file_and_line() {
        let error = parse_config("theme = \"dark\"\nprotectd = [\"*prod*\"]\n").unwrap_err();
        assert!(
            error
                .message
                .starts_with("/etc/pitstop/config.toml:2: unknown key protectd; did you mean protected?"),
            "{error}"
        );
        let error = parse_config("[cluster.\"*\".ssh]\nuser = \"ops\"\npasword = \"x\"\n").unwrap_err();
        assert!(error.message.starts_with("/etc/pitstop/config.toml:3: unknown field `pasword`"), "{error}");
    }

    #[test]
    fn invalid_value_error_has_line() {
        let error = parse_config("theme = \"pink\"\n").unwrap_err();
        assert!(error.message.contains(":1: unknown variant `pink`"), "{error}");
        let error = parse_config("[cluster.\"*\".timing]\nsettle = \"ten\"\n").unwrap_err();
        assert!(error.message.contains(":2: invalid duration \"ten\""), "{error}");
    }

    #[test]
    fn context_falls_back_to_wildcard_table() {
        let config =
            parse_config("[cluster.\"*\"]\nmaintenance_namespace = \"ops\"\n[cluster.east]\n").unwrap();
        assert_eq!(config.cluster("west").maintenance_namespace, "ops");
        assert_eq!(config.cluster("east").maintenance_namespace, "kube-system");
    }

    #[test]
    fn resolves_relative_paths_against_config_dir() {
        let config = parse_config(
            "[cluster.\"*\".snapshot]\ndir = \"snaps\"\n[cluster.\"*\".etcd]\nca = \"/pki/ca.crt\"\n",
        );
        let cluster = config.unwrap().cluster("any");
        assert_eq!(cluster.snapshot.dir.as_deref(), Some(Path::new("/etc/pitstop/snaps")));
        assert_eq!(cluster.etcd.ca.as_deref(), Some(Path::new("/pki/ca.crt")));
    }

    #[test]
    fn sample_matches_defaults() {
        let sample = parse(SAMPLE, Path::new("/sample/config.toml")).unwrap();
        let default = Config::default();
        assert_eq!(sample.cluster("any"), default.cluster("any"));

        let (cluster, written, path) = (sample.cluster.clone(), sample.written.clone(), sample.path.clone());
        assert_eq!(sample, Config { cluster, path, written, ..default });
    }

    #[test]
    fn explicit_path_must_exist() {
        let error = load(Some(Path::new("/nonexistent/config.toml"))).unwrap_err();
        assert!(
            error.message.contains("could not read configuration file /nonexistent/config.toml"),
            "{error}"
        );
    }
}
