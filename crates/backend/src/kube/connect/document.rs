//! Parses one kubeconfig file as leniently as kubectl does: unused entries may be incomplete, and the last of duplicate
//! keys wins.

use super::token_store::{KUBECONFIG_PATH_KEY, USER_NAME_KEY};
use ::kube::config::Kubeconfig;
use pitstop_domain::decode::{decode, diagnose_paste_artifact};
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{MAIN_SEPARATOR, Path};

/// Loads a kubeconfig file, resolving relative paths against its directory. Returns `None` if the file does not exist.
pub(super) fn load(path: &Path) -> Result<Option<Kubeconfig>, String> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let mut config = parse(&decode(&bytes)?)?;
    resolve_paths(&mut config, path);
    Ok(Some(config))
}

/// Parses and merges all YAML documents in `text`. Earlier documents take precedence.
pub(super) fn parse(text: &str) -> Result<Kubeconfig, String> {
    let strict = serde_saphyr::from_multiple_with_options(text, yaml_options(DuplicateKeyPolicy::Error));
    let documents: Vec<Kubeconfig> = strict.or_else(|_| parse_lenient(text))?;
    if let Some(message) = documents.iter().find_map(find_duplicate_name) {
        return Err(message);
    }
    let merged = documents.into_iter().try_fold(Kubeconfig::default(), Kubeconfig::merge);
    merged.map_err(|error| error.to_string())
}

/// Returns an error message if two contexts, clusters or users have the same name.
fn find_duplicate_name(config: &Kubeconfig) -> Option<String> {
    let contexts = config.contexts.iter().map(|entry| ("contexts", &entry.name));
    let clusters = config.clusters.iter().map(|entry| ("clusters", &entry.name));
    let users = config.auth_infos.iter().map(|entry| ("users", &entry.name));
    let mut seen = BTreeSet::new();
    let mut entries = contexts.chain(clusters).chain(users).filter(|(_, name)| !name.is_empty());
    let (section, name) = entries.find(|entry| !seen.insert(*entry))?;
    Some(format!("two {section} are named \"{name}\"; rename or remove one"))
}

pub(super) fn yaml_options(duplicate_keys: DuplicateKeyPolicy) -> serde_saphyr::Options {
    const MAX_NODES: usize = 100_000_000;
    let budget = serde_saphyr::budget! { max_events: MAX_NODES, max_nodes: MAX_NODES, max_total_scalar_bytes: MAX_NODES * 10 };
    serde_saphyr::options! { duplicate_keys: duplicate_keys, budget: budget }
}

/// Parses `text`, allowing duplicate keys and incomplete entries.
fn parse_lenient(text: &str) -> Result<Vec<Kubeconfig>, String> {
    let options = yaml_options(DuplicateKeyPolicy::LastWins);
    let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let line = error.location().map(|location| usize::try_from(location.line()).unwrap_or(usize::MAX));
        line.map_or_else(|| "invalid YAML".to_owned(), |line| describe_syntax_error(text, line))
    })?;
    let deserialize = |mut document: Value| {
        fill_defaults(&mut document);
        serde_path_to_error::deserialize(document).map_err(|error| {
            // The parser's own message could quote a secret.
            match error.path().to_string().as_str() {
                "." => "not a kubeconfig".to_owned(),
                path => format!("{path} has the wrong type"),
            }
        })
    };
    documents.into_iter().map(deserialize).collect()
}

/// Describes a YAML syntax error near a line number, with its likely cause if one is found.
fn describe_syntax_error(text: &str, line_number: usize) -> String {
    let cause = |line: &str| {
        let indent = &line[..line.len() - line.trim_start().len()];
        let tabs = indent.contains('\t').then(|| "indent with spaces, not tabs".to_owned());
        tabs.or_else(|| diagnose_paste_artifact(line))
    };
    let mut lines = text.lines().zip(1..).skip(line_number.saturating_sub(2)).take(3);
    match lines.find_map(|(line, index)| Some((index, cause(line)?))) {
        Some((index, cause)) => format!("invalid YAML at line {index}: {cause}"),
        None => format!("invalid YAML at line {line_number}"),
    }
}

/// Fills in required fields that only matter if the entry is selected, and drops incomplete extensions.
fn fill_defaults(document: &mut Value) {
    for (list, body) in [("contexts", "context"), ("clusters", "cluster"), ("users", "user")] {
        let entries = document.get_mut(list).and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten().filter_map(Value::as_object_mut) {
            entry.entry("name").or_insert_with(|| "".into());
            let Some(body) = entry.get_mut(body).and_then(Value::as_object_mut) else { continue };
            if list == "contexts" {
                body.entry("cluster").or_insert_with(|| "".into());
            }
            drop_incomplete_extensions(body.get_mut("extensions"));
        }
    }
    drop_incomplete_extensions(document.get_mut("extensions"));
    drop_incomplete_extensions(document.pointer_mut("/preferences/extensions"));
}

fn drop_incomplete_extensions(extensions: Option<&mut Value>) {
    if let Some(list) = extensions.and_then(Value::as_array_mut) {
        list.retain(|extension| extension.get("name").is_some() && extension.get("extension").is_some());
    }
}

/// Resolves relative paths against the file's directory. Empty paths are treated as unset.
fn resolve_paths(config: &mut Kubeconfig, file: &Path) {
    let dir = file.parent().unwrap_or(file);
    let resolve = |path: &mut Option<String>| {
        let relative = path.take().filter(|path| !path.is_empty());
        *path = relative.map(|path| dir.join(path).to_string_lossy().into_owned());
    };
    for cluster in config.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
        resolve(&mut cluster.certificate_authority);
    }
    for named in &mut config.auth_infos {
        let Some(user) = &mut named.auth_info else { continue };
        resolve(&mut user.client_certificate);
        resolve(&mut user.client_key);
        resolve(&mut user.token_file);
        if let Some(provider) = &mut user.auth_provider {
            provider.config.insert(KUBECONFIG_PATH_KEY.to_owned(), file.to_string_lossy().into_owned());
            provider.config.insert(USER_NAME_KEY.to_owned(), named.name.clone());
        }
        // A bare command name is searched for on `PATH`.
        if let Some(exec) = &mut user.exec
            && exec.command.as_ref().is_some_and(|command| command.contains(MAIN_SEPARATOR))
        {
            resolve(&mut exec.command);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerates_incomplete_entries() {
        let good = "{name: a, context: {cluster: c, user: u}}";
        for incomplete in [
            "{}",
            "{context: {cluster: c}}",
            "{name: b, context: {user: u}}",
            "{name: b, context: {}}",
            "{name: b}",
            "{name: b, context: {cluster: c, user: u, extensions: [{name: x}]}}",
            "{name: b, name: b}",
        ] {
            let text = format!("contexts: [{incomplete}, {good}]\ncurrent-context: a\n");
            let config = parse(&text).unwrap_or_else(|error| panic!("{incomplete}: {error}"));
            assert_eq!(
                config.contexts.last().map(|context| context.name.as_str()),
                Some("a"),
                "{incomplete}"
            );
        }
        let two = "contexts: [{name: a, context: {cluster: c}}, {name: a, context: {cluster: d}}]\n";
        assert!(parse(two).expect_err("a guess").starts_with("two contexts are named \"a\""));
        let twice = "users: [{name: u, user: {token: first, token: last}}]\n";
        let user = parse(twice).expect("a kubeconfig").auth_infos.remove(0).auth_info.expect("a user");
        assert_eq!(serde_json::to_value(&user).expect("JSON")["token"], "last");
    }

    #[test]
    fn locates_errors_without_leaking_values() {
        for (text, expected) in [
            ("users:\n- name: u\n  user: {token: [s3cret}\n", "line 3"),
            ("users:\n- name: u\n\tuser: {token: s3cret}\n", "line 3: indent with spaces"),
            ("```yaml\nusers:\n- name: u\n```\n", "remove the ``` lines"),
            ("kind:\u{a0}Config\nusers:\n- name: u\n", "line 1: non-breaking space"),
            ("users:\n- name: u\n  user: {token: [s3cret]}\n", "users[0].user.token"),
            ("contexts:\n- name: u\n  context: s3cret\n", "contexts[0].context"),
            ("s3cret\n", "not a kubeconfig"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
        }
    }
}
