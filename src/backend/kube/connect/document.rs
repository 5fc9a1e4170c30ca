//! Parses one kubeconfig file as leniently as kubectl does: unused entries may be incomplete, and the last of duplicate
//! keys wins.

use crate::domain::decode::{decode, stray};
use ::kube::config::Kubeconfig;
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{MAIN_SEPARATOR, Path};

/// Loads a kubeconfig file, resolving relative paths against its directory. Returns `None` if the file does not exist.
pub(super) fn read(path: &Path) -> Result<Option<Kubeconfig>, String> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let mut config = parse(&decode(&bytes)?)?;
    settle(&mut config, path);
    Ok(Some(config))
}

/// Parses and merges all YAML documents in `text`. Earlier documents take precedence.
fn parse(text: &str) -> Result<Kubeconfig, String> {
    let documents = match serde_saphyr::from_multiple_with_options::<Kubeconfig>(
        text,
        options(DuplicateKeyPolicy::Error),
    ) {
        Ok(documents) => documents,
        Err(_) => lenient(text)?,
    };
    if let Some(words) = documents.iter().find_map(doubled) {
        return Err(words);
    }
    let merged = documents.into_iter().try_fold(Kubeconfig::default(), Kubeconfig::merge);
    merged.map_err(|error| error.to_string())
}

/// Returns an error message if two contexts, clusters or users have the same name.
fn doubled(config: &Kubeconfig) -> Option<String> {
    let contexts = config.contexts.iter().map(|one| ("contexts", &one.name));
    let clusters = config.clusters.iter().map(|one| ("clusters", &one.name));
    let users = config.auth_infos.iter().map(|one| ("users", &one.name));
    let mut seen = BTreeSet::new();
    let mut all = contexts.chain(clusters).chain(users).filter(|(_, name)| !name.is_empty());
    let (what, name) = all.find(|one| !seen.insert(*one))?;
    Some(format!("two {what} are named \"{name}\": rename or remove one"))
}

fn options(duplicate_keys: DuplicateKeyPolicy) -> serde_saphyr::Options {
    const MOST: usize = 100_000_000;
    let budget =
        serde_saphyr::budget! { max_events: MOST, max_nodes: MOST, max_total_scalar_bytes: MOST * 10 };
    serde_saphyr::options! { duplicate_keys: duplicate_keys, budget: budget }
}

/// Parses `text`, allowing duplicate keys and incomplete entries.
fn lenient(text: &str) -> Result<Vec<Kubeconfig>, String> {
    let options = options(DuplicateKeyPolicy::LastWins);
    let documents: Vec<Value> =
        serde_saphyr::from_multiple_with_options(text, options).map_err(|error| match error.location() {
            Some(place) => misspelt(text, usize::try_from(place.line()).unwrap_or(usize::MAX)),
            None => "it is not valid YAML".to_owned(),
        })?;
    let read = |mut document: Value| {
        complete(&mut document);
        serde_path_to_error::deserialize(document).map_err(|error| {
            // The parser's own message could quote a secret.
            match error.path().to_string().as_str() {
                "." => "it is not a kubeconfig".to_owned(),
                path => format!("{path} is of the wrong kind"),
            }
        })
    };
    documents.into_iter().map(read).collect()
}

/// Describes a YAML syntax error near a line number, with its likely cause if one is found.
fn misspelt(text: &str, number: usize) -> String {
    let cause = |line: &str| {
        let indent = &line[..line.len() - line.trim_start().len()];
        if indent.contains('\t') {
            Some("a tab indents it, and YAML needs spaces".to_owned())
        } else {
            stray(line)
        }
    };
    let lines = text.lines().enumerate().skip(number.saturating_sub(2)).take(3);
    let found = lines.map(|(at, line)| (at + 1, line)).find_map(|(at, line)| Some((at, cause(line)?)));
    match found {
        Some((at, cause)) => format!("it is not valid YAML: line {at}: {cause}"),
        None => format!("it is not valid YAML, at line {number}"),
    }
}

/// Fills in required fields that only matter if the entry is selected, and drops incomplete extensions.
fn complete(document: &mut Value) {
    for (list, inside) in [("contexts", "context"), ("clusters", "cluster"), ("users", "user")] {
        let entries = document.get_mut(list).and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten().filter_map(Value::as_object_mut) {
            entry.entry("name").or_insert_with(|| "".into());
            let Some(inside) = entry.get_mut(inside).and_then(Value::as_object_mut) else { continue };
            if list == "contexts" {
                inside.entry("cluster").or_insert_with(|| "".into());
            }
            drop_empty(inside.get_mut("extensions"));
        }
    }
    drop_empty(document.get_mut("extensions"));
    drop_empty(document.pointer_mut("/preferences/extensions"));
}

fn drop_empty(extensions: Option<&mut Value>) {
    if let Some(list) = extensions.and_then(Value::as_array_mut) {
        list.retain(|extension| extension.get("name").is_some() && extension.get("extension").is_some());
    }
}

/// Resolves relative paths against the file's directory. Empty paths are treated as unset.
fn settle(config: &mut Kubeconfig, file: &Path) {
    let dir = file.parent().unwrap_or(file);
    let place = |path: &mut Option<String>| {
        *path = path
            .take()
            .filter(|path| !path.is_empty())
            .map(|path| dir.join(path).to_string_lossy().into_owned());
    };
    for cluster in config.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
        place(&mut cluster.certificate_authority);
    }
    for user in config.auth_infos.iter_mut().filter_map(|named| named.auth_info.as_mut()) {
        place(&mut user.client_certificate);
        place(&mut user.client_key);
        place(&mut user.token_file);
        if let Some(provider) = &mut user.auth_provider {
            provider.config.insert(super::oidc::FILE.to_owned(), file.to_string_lossy().into_owned());
        }
        // A bare command name is searched for on `PATH`.
        if let Some(exec) = &mut user.exec
            && exec.command.as_ref().is_some_and(|command| command.contains(MAIN_SEPARATOR))
        {
            place(&mut exec.command);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_odd_entry_is_no_reason_to_refuse_the_others() {
        let good = "{name: a, context: {cluster: c, user: u}}";
        for odd in [
            "{}",
            "{context: {cluster: c}}",
            "{name: b, context: {user: u}}",
            "{name: b, context: {}}",
            "{name: b}",
            "{name: b, context: {cluster: c, user: u, extensions: [{name: x}]}}",
            "{name: b, name: b}",
        ] {
            let text = format!("contexts: [{odd}, {good}]\ncurrent-context: a\n");
            let config = parse(&text).unwrap_or_else(|why| panic!("{odd}: {why}"));
            assert_eq!(config.contexts.last().map(|context| context.name.as_str()), Some("a"), "{odd}");
        }
        let two = "contexts: [{name: a, context: {cluster: c}}, {name: a, context: {cluster: d}}]\n";
        assert!(parse(two).expect_err("a guess").starts_with("two contexts are named \"a\""));
        let twice = "users: [{name: u, user: {token: first, token: last}}]\n";
        let user = parse(twice).expect("a kubeconfig").auth_infos.remove(0).auth_info.expect("a user");
        assert_eq!(serde_json::to_value(&user).expect("JSON")["token"], "last");
    }

    #[test]
    fn what_cannot_be_read_is_named_and_not_quoted() {
        for (text, words) in [
            ("users:\n- name: u\n  user: {token: [s3cret}\n", "line 3"),
            ("users:\n- name: u\n\tuser: {token: s3cret}\n", "line 3: a tab"),
            ("```yaml\nusers:\n- name: u\n```\n", "without the lines of ```"),
            ("kind:\u{a0}Config\nusers:\n- name: u\n", "line 1: a no-break space"),
            ("users:\n- name: u\n  user: {token: [s3cret]}\n", "users[0].user.token"),
            ("contexts:\n- name: u\n  context: s3cret\n", "contexts[0].context"),
            ("s3cret\n", "not a kubeconfig"),
        ] {
            let why = parse(text).expect_err(text);
            assert!(why.contains(words) && !why.contains("s3cret"), "{text}: {why}");
        }
    }
}
