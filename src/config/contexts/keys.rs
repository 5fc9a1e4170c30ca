//! Compares tables as they are written, so that every setting is covered without a list of them.

use super::super::ClusterConfig;
use super::super::probe::matches_context;
use std::fmt;
use toml::{Table, Value};

/// The configuration as it is written. Unlike the parsed one, it shows which keys are set.
#[derive(Clone, Default, PartialEq)]
pub struct WrittenKeys(pub(in crate::config) Table);

impl fmt::Debug for WrittenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The values include the webhook's URL.
        f.debug_struct("WrittenKeys").finish_non_exhaustive()
    }
}

impl WrittenKeys {
    /// Returns the keys of the table `name` whose settings `context` does not get from the table `applied`.
    pub(super) fn lost(&self, name: &str, applied: Option<&str>, context: &str) -> Vec<String> {
        let table = |name: &str| self.0.get("cluster")?.get(name);
        let comparison = KeyComparison { top_level: &self.0, context };
        table(name).map(|value| comparison.lost(&[], value, applied.and_then(table))).unwrap_or_default()
    }
}

struct KeyComparison<'a> {
    top_level: &'a Table,
    context: &'a str,
}

impl KeyComparison<'_> {
    /// Returns the lost keys at or below `path`, where the applied table has `own` instead of `value`.
    fn lost(&self, path: &[&str], value: &Value, own: Option<&Value>) -> Vec<String> {
        let is_lost = match value {
            // A missing map such as `ssh.addresses` is reported once, and not for each node.
            Value::Table(table) if own.is_some() || path.len() < 2 => {
                let mut lost = Vec::new();
                for (key, value) in table {
                    let path = [path, &[key.as_str()]].concat();
                    lost.extend(self.lost(&path, value, own.and_then(|own| own.get(key))));
                }
                return lost;
            }
            // Users expect lists, such as hooks, to add up. Those for SSH differ between clusters by design.
            Value::Array(items) if path.first() != Some(&"ssh") => self.lacks_an_item(path, items, own),
            // Another single value is a deliberate override.
            _ => own.is_none(),
        };

        if is_lost && !is_default(path, value) { vec![path.join(".")] } else { Vec::new() }
    }

    fn lacks_an_item(&self, path: &[&str], items: &[Value], own: Option<&Value>) -> bool {
        let lists = own.into_iter().chain(self.top_level.get(&path.join("."))).filter_map(Value::as_array);
        let in_force: Vec<Value> = lists.flatten().filter_map(|item| self.applicable(item)).collect();
        items.iter().filter_map(|item| self.applicable(item)).any(|item| !in_force.contains(&item))
    }

    /// Returns an item without its `contexts`, or `None` if they exclude the context.
    fn applicable(&self, item: &Value) -> Option<Value> {
        let mut item = item.clone();
        let contexts = item.as_table_mut().and_then(|table| table.remove("contexts"));
        let globs: Vec<String> = contexts.and_then(|globs| globs.try_into().ok()).unwrap_or_default();
        matches_context(&globs, self.context).then_some(item)
    }
}

/// Returns whether a setting only repeats its default, as those of the sample configuration do.
fn is_default(path: &[&str], value: &Value) -> bool {
    let text = format!("{} = {value}", path.join("."));
    toml::from_str::<ClusterConfig>(&text).is_ok_and(|alone| alone == ClusterConfig::default())
}
