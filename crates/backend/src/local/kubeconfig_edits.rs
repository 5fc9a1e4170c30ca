//! Carries what one command has written to its kubeconfig over to the next, without unpinning the cluster.

use serde_json::Value;
use std::collections::BTreeMap;

const SECTIONS: [&str; 3] = ["clusters", "contexts", "users"];

/// The entries that commands have added or changed, by section and name. They can contain credentials.
#[derive(Default)]
pub(super) struct Edits(BTreeMap<(&'static str, String), Edit>);

struct Edit {
    entry: Value,
    /// The entry in the user's kubeconfig that this one replaces, or null.
    replaces: Value,
}

impl Edits {
    /// Records how a command has changed its file, which was derived from the user's `original`.
    pub(super) fn record(&mut self, original: &Value, before: &Value, after: &Value) {
        self.0.retain(|(section, name), _| {
            let is_deleted = find(after, section, name).is_null() && !find(before, section, name).is_null();
            !is_deleted
        });

        // A login to another cluster can reuse the names of the run's entries, as with kubeadm's defaults.
        let context = text(&original["current-context"]);
        let is_redirected = server_of(after, context) != server_of(original, context);
        let selected = &find(before, "contexts", context)["context"];
        let pinned = [
            ("contexts", context),
            ("clusters", text(&selected["cluster"])),
            ("users", text(&selected["user"])),
        ];

        for section in SECTIONS {
            for entry in entries(after, section) {
                let name = text(&entry["name"]);
                if entry == find(before, section, name) || is_redirected && pinned.contains(&(section, name))
                {
                    continue;
                }
                let edit = Edit { entry: entry.clone(), replaces: find(original, section, name).clone() };
                self.0.insert((section, name.to_owned()), edit);
            }
        }
    }

    /// Returns the user's kubeconfig with the edits. An entry that the user has changed since, as by a new
    /// login, takes precedence.
    pub(super) fn apply(&self, original: &Value) -> Value {
        let mut document = original.clone();
        for ((section, name), edit) in &self.0 {
            if *find(original, section, name) != edit.replaces {
                continue;
            }
            let mut list = entries(&document, section).to_vec();
            match list.iter_mut().find(|entry| entry["name"] == *name) {
                Some(entry) => *entry = edit.entry.clone(),
                None => list.push(edit.entry.clone()),
            }
            document[*section] = list.into();
        }

        // The edits of concurrent commands can redirect the context together, although neither does alone.
        let context = text(&original["current-context"]);
        if server_of(&document, context) == server_of(original, context) {
            document
        } else {
            original.clone()
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn entries<'a>(document: &'a Value, section: &str) -> &'a [Value] {
    document[section].as_array().map_or(&[], Vec::as_slice)
}

fn find<'a>(document: &'a Value, section: &str, name: &str) -> &'a Value {
    entries(document, section).iter().find(|entry| entry["name"] == name).unwrap_or(&Value::Null)
}

fn server_of<'a>(document: &'a Value, context: &str) -> &'a Value {
    let cluster = text(&find(document, "contexts", context)["context"]["cluster"]);
    &find(document, "clusters", cluster)["cluster"]["server"]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn document(server: &str, token: &str) -> Value {
        json!({
            "current-context": "prod",
            "contexts": [{ "name": "prod", "context": { "cluster": "kubernetes", "user": "admin" } }],
            "clusters": [{ "name": "kubernetes", "cluster": { "server": server } }],
            "users": [{ "name": "admin", "user": { "token": token } }],
        })
    }

    #[test]
    fn latest_login_to_the_same_server_applies() {
        let original = document("prod", "old");
        let by_hook = document("prod", "hook");
        let mut edits = Edits::default();

        edits.record(&original, &original, &by_hook);
        assert_eq!(edits.apply(&original), by_hook);

        edits.record(&original, &by_hook, &document("staging", "other"));
        assert_eq!(edits.apply(&original), by_hook);

        let by_user = document("prod", "user");
        assert_eq!(edits.apply(&by_user), by_user);
    }
}
