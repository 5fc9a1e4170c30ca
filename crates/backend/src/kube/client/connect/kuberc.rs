//! Applies the `credentialPluginPolicy` of the user's kuberc, which limits the programs that a kubeconfig can run.

use crate::input_file;
use pitstop_domain::base::decode::decode;
use serde::Deserialize;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preference {
    kind: String,
    credential_plugin_policy: Option<String>,
    credential_plugin_allowlist: Option<Vec<AllowedPlugin>>,
}

#[derive(Debug, Deserialize)]
struct AllowedPlugin {
    /// kubectl 1.35 calls it `name`.
    #[serde(alias = "name")]
    command: String,
}

/// Fails with the reason if the user's kuberc does not allow running `command`, or cannot be read.
pub(super) fn check_plugin(command: &str) -> Result<(), String> {
    let Some(path) = locate() else { return Ok(()) };
    let in_file = |reason: String| format!("{}: {reason}", path.display());
    let bytes = match input_file::read(&path, input_file::KUBECONFIG) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(in_file(error.to_string())),
    };

    let search_path = std::env::var_os("PATH").unwrap_or_default();
    decode(&bytes).and_then(|text| check(&text, command, &search_path)).map_err(in_file)
}

fn locate() -> Option<PathBuf> {
    if std::env::var("KUBECTL_KUBERC").is_ok_and(|value| value.eq_ignore_ascii_case("false")) {
        return None;
    }

    match std::env::var_os("KUBERC").filter(|value| !value.is_empty()) {
        Some(value) if value == "off" => None,
        Some(path) => Some(path.into()),
        None => Some(std::env::home_dir()?.join(".kube/kuberc")),
    }
}

fn check(kuberc: &str, command: &str, search_path: &OsStr) -> Result<(), String> {
    let documents: Vec<Preference> =
        serde_saphyr::from_multiple(kuberc).map_err(|_| "it is not a valid Preference".to_owned())?;
    let preference = documents.into_iter().find(|it| it.kind == "Preference").unwrap_or_default();

    let policy = preference.credential_plugin_policy.unwrap_or_default();
    match (policy.as_str(), preference.credential_plugin_allowlist) {
        ("" | "AllowAll", None) => Ok(()),
        ("DenyAll", _) => Err("credentialPluginPolicy is DenyAll".to_owned()),
        ("Allowlist", allowed) => {
            let program = find_program(command, search_path);
            let is_same = |entry: &AllowedPlugin| {
                entry.command == command
                    || (program.is_some() && find_program(&entry.command, search_path) == program)
            };
            if allowed.iter().flatten().any(is_same) {
                return Ok(());
            }
            Err("credentialPluginAllowlist does not have it".to_owned())
        }
        ("" | "AllowAll", Some(_)) => Err("credentialPluginAllowlist needs the policy Allowlist".to_owned()),
        (_, _) => Err("credentialPluginPolicy must be AllowAll, DenyAll or Allowlist".to_owned()),
    }
}

/// Returns the path that runs for `command`. Like kubectl, it follows no symbolic link.
fn find_program(command: &str, search_path: &OsStr) -> Option<PathBuf> {
    let is_executable =
        |path: &PathBuf| path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    if command.contains('/') {
        return Some(Path::new(command).to_owned()).filter(is_executable);
    }
    std::env::split_paths(search_path).map(|dir| dir.join(command)).find(is_executable)
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn policy_decides_which_plugins_run() {
        let only = |entry: &str| {
            format!("credentialPluginPolicy: Allowlist\ncredentialPluginAllowlist: [{{ {entry} }}]")
        };
        for (fields, command, is_allowed) in [
            ("aliases: []".to_owned(), "sh", true),
            ("credentialPluginPolicy: AllowAll".to_owned(), "sh", true),
            ("credentialPluginPolicy: DenyAll".to_owned(), "sh", false),
            ("credentialPluginPolicy: denyall".to_owned(), "sh", false),
            ("credentialPluginPolicy: Allowlist".to_owned(), "sh", false),
            ("credentialPluginAllowlist: [{ command: sh }]".to_owned(), "sh", false),
            ("credentialPluginPolicy: [".to_owned(), "sh", false),
            (only("command: sh"), "sh", true),
            (only("name: /bin/sh"), "sh", true),
            (only("command: sh"), "/bin/sh", true),
            (only("command: sh"), "/elsewhere/sh", false),
            (only("command: missing"), "absent", false),
        ] {
            let kuberc = format!("apiVersion: kubectl.config.k8s.io/v1beta1\nkind: Preference\n{fields}\n");
            assert_eq!(
                check(&kuberc, command, "/bin".as_ref()).is_ok(),
                is_allowed,
                "{command} with {fields}"
            );
        }
    }
}
