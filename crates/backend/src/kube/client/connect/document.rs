//! Parses one kubeconfig file as leniently as kubectl does: `null` is an empty value, and the last of
//! duplicate keys wins. An invalid entry is an error only if it is selected.

use super::token_store::{KUBECONFIG_PATH_KEY, USER_NAME_KEY};
use crate::input_file;
use kube::config::{Kubeconfig, NamedAuthInfo, NamedCluster, NamedContext};
use pitstop_domain::base::decode::{decode, diagnose_paste_artifact};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serde_saphyr::DuplicateKeyPolicy;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{MAIN_SEPARATOR, Path};

/// The key under which the placeholder for an invalid entry stores the problem.
const PROBLEM_KEY: &str = "pitstop.dev/problem";

/// Fails with a message and a hint if the entry with these extra fields could not be parsed.
pub(super) fn check_entry(fields: &BTreeMap<String, Value>) -> Result<(), (String, String)> {
    let Some(problem) = fields.get(PROBLEM_KEY).and_then(Value::as_str) else { return Ok(()) };
    Err((problem.to_owned(), "correct the entry, or select another with --context".to_owned()))
}

/// Loads a kubeconfig file, resolving relative paths against its directory. Returns `None` if the file does
/// not exist.
pub(super) fn load(path: &Path) -> Result<Option<Kubeconfig>, String> {
    let bytes = match input_file::read(path, input_file::KUBECONFIG) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let mut config = parse(&decode(&bytes)?)?;
    // The paths must stay valid in a command's kubeconfig, which is in another directory.
    resolve_paths(&mut config, &std::path::absolute(path).map_err(|error| error.to_string())?);
    Ok(Some(config))
}

/// Reads a kubeconfig as JSON, and leaves its paths as they are.
pub(crate) fn read_kubeconfig_document(path: &Path) -> Option<Value> {
    let bytes = input_file::read(path, input_file::KUBECONFIG).ok()?;
    serde_json::to_value(parse(&decode(&bytes).ok()?).ok()?).ok()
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

/// Enough for about 4,000 contexts. A value takes up to 3 KiB to parse.
const MAX_VALUES: usize = 150_000;

pub(super) fn yaml_options(duplicate_keys: DuplicateKeyPolicy) -> serde_saphyr::Options {
    let budget = serde_saphyr::budget! { max_events: 2 * MAX_VALUES, max_nodes: MAX_VALUES, max_total_scalar_bytes: 64 << 20 };
    serde_saphyr::options! { duplicate_keys: duplicate_keys, budget: budget }
}

/// Parses `text`, allowing duplicate keys and incomplete or invalid entries.
fn parse_lenient(text: &str) -> Result<Vec<Kubeconfig>, String> {
    let options = yaml_options(DuplicateKeyPolicy::LastWins);
    let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        if matches!(error.without_snippet(), serde_saphyr::Error::Budget { .. }) {
            return format!(
                "it exceeds the limit of {MAX_VALUES} keys and values, or is nested too deeply; split it"
            );
        }
        let line = error.location().map(|location| usize::try_from(location.line()).unwrap_or(usize::MAX));
        line.map_or_else(|| "invalid YAML".to_owned(), |line| describe_syntax_error(text, line))
    })?;

    let deserialize = |mut document: Value| {
        repair_entries::<NamedContext>(&mut document, "contexts", "context");
        repair_entries::<NamedCluster>(&mut document, "clusters", "cluster");
        repair_entries::<NamedAuthInfo>(&mut document, "users", "user");
        if let Some(fields) = document.as_object_mut() {
            // pitstop uses neither.
            fields.retain(|key, _| key != "preferences" && key != "extensions");
        }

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

/// Makes every entry of `list` a valid `T`. An entry that cannot be repaired becomes a placeholder that keeps
/// its name.
fn repair_entries<T: DeserializeOwned>(document: &mut Value, list: &str, body: &str) {
    let entries = document.get_mut(list).and_then(Value::as_array_mut);
    for (index, entry) in entries.into_iter().flatten().enumerate() {
        remove_nulls(entry);
        fill_defaults(entry, body);
        let Err(error) = serde_path_to_error::deserialize::<_, T>(&*entry) else { continue };
        let name = match &entry["name"] {
            Value::Number(number) => number.to_string(),
            name => name.as_str().unwrap_or_default().to_owned(),
        };
        // The parser's own message could quote a secret.
        let problem = format!("{list}[{index}].{} has an invalid value", error.path());
        *entry = json!({ "name": name, body: {}, PROBLEM_KEY: problem });
        fill_defaults(entry, body);
    }
}

/// Removes null fields and turns null list items into empty strings, which is how Go reads them.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Null => *value = "".into(),
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            // The content of an extension is passed to credential plugins as it is.
            fields
                .iter_mut()
                .filter(|(key, _)| *key != "extension")
                .for_each(|(_, field)| remove_nulls(field));
        }
        _ => {}
    }
}

/// Fills in the fields that are optional for kubectl but required by kube-rs, and drops incomplete
/// extensions.
fn fill_defaults(entry: &mut Value, body: &str) {
    let require = |object: Option<&mut Value>, key: &str| {
        if let Some(fields) = object.and_then(Value::as_object_mut) {
            fields.entry(key).or_insert_with(|| "".into());
        }
    };
    require(Some(&mut *entry), "name");
    require(entry.get_mut("context"), "cluster");
    require(entry.pointer_mut("/user/auth-provider"), "name");
    drop_incomplete_extensions(entry.pointer_mut(&format!("/{body}/extensions")));

    let Some(exec) = entry.pointer_mut("/user/exec").and_then(Value::as_object_mut) else { return };
    exec.retain(|key, value| key != "interactiveMode" || *value != "");
    if let Some(Value::Array(variables)) = exec.get_mut("env") {
        variables.retain(|variable| variable.get("name").is_some());
        for variable in variables {
            let value = variable.get("value").cloned().unwrap_or_else(|| "".into());
            *variable = json!({ "name": variable["name"], "value": value });
        }
    }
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
    use super::super::files::select_context;
    use super::*;
    use crate::kube::KubeOptions;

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

    /// Parses a kubeconfig with one more user, context and cluster, and selects the context `name`.
    fn select(name: &str, [user, context, cluster]: [&str; 3]) -> Result<Value, String> {
        let text = format!(
            "users: [{{name: u, user: {{token: t}}}}, null, {{name: x, user: {user}}}]\n\
             contexts: [{{name: good, context: {{cluster: c, user: u}}}}, {{name: x, context: {context}}}]\n\
             clusters: [{{name: c, cluster: {{server: s}}}}, {{name: x, cluster: {cluster}}}]\n"
        );
        let options = KubeOptions { context: Some(name.to_owned()), ..KubeOptions::default() };
        let selected = select_context(&parse(&text)?, &options).map_err(|(message, _)| message)?;
        Ok(serde_json::to_value(selected.user).expect("JSON"))
    }

    const USES_X: &str = "{cluster: x, user: x}";

    #[test]
    fn reads_null_and_missing_fields_as_empty() {
        for (user, pointer, expected) in [
            ("{exec: {env: [null, {name: A, value: null, note: [1]}]}}", "/exec/env/0/value", json!("")),
            (
                "{exec: {args: [a, null], provideClusterInfo: null, interactiveMode: ''}}",
                "/exec/args",
                json!(["a", ""]),
            ),
            ("{auth-provider: {name: oidc, config: {id-token: null}}}", "/auth-provider/config", json!({})),
            ("{auth-provider: {config: null}}", "/auth-provider/name", json!("")),
            ("{as-groups: [null], as-user-extra: {a: null}}", "/as-groups", json!([""])),
        ] {
            let selected = select("x", [user, USES_X, "{server: s}"]).expect(user);
            assert_eq!(selected.pointer(pointer), Some(&expected), "{user}");
        }
    }

    #[test]
    fn invalid_entry_matters_only_if_selected() {
        for (entries, path) in [
            (["{token: [s3cret]}", USES_X, "{}"], "users[2].user.token"),
            (["{exec: {interactiveMode: s3cret}}", USES_X, "{}"], "users[2].user.exec.interactiveMode"),
            (["{}", "s3cret", "{}"], "contexts[1].context"),
            (
                ["{}", USES_X, "{insecure-skip-tls-verify: s3cret}"],
                "clusters[1].cluster.insecure-skip-tls-verify",
            ),
        ] {
            assert_eq!(select("good", entries), Ok(json!({"token": "t"})), "{path}");
            assert_eq!(select("x", entries), Err(format!("{path} has an invalid value")));
        }
    }

    #[test]
    fn locates_errors_without_leaking_values() {
        for (text, expected) in [
            ("users:\n- name: u\n  user: {token: [s3cret}\n", "line 3"),
            ("users:\n- name: u\n\tuser: {token: s3cret}\n", "line 3: indent with spaces"),
            ("```yaml\nusers:\n- name: u\n```\n", "remove the ``` lines"),
            ("kind:\u{a0}Config\nusers:\n- name: u\n", "line 1: non-breaking space"),
            ("users: s3cret\n", "users has the wrong type"),
            ("s3cret\n", "not a kubeconfig"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
        }
    }
}
