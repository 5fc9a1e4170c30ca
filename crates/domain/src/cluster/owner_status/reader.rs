//! Finds the statements about health in a custom resource and its printer columns.

use super::vocabulary::{is_code, is_other_topic, level_of_state, names_fault, read_flag, scope_of_state};
use super::{Level, OwnerContent, OwnerHealth, OwnerReport, OwnerStatements, OwnerStatus, Scope, Statement};
use crate::base::secret::clean;
use crate::base::text::{abbreviate, join, prefixed};
use crate::cluster::temporary_change::ObjectKey;
use serde_json::Value;
use std::collections::BTreeMap;

const MAX_QUOTES: usize = 3;
const MAX_QUOTE_CHARS: usize = 160;
/// These limits keep a journal line small, whatever a status contains.
const MAX_STORED_CHARS: usize = 80;
const MAX_STATEMENTS: usize = 64;
const MAX_DEPTH: usize = 4;

/// A statement, with its effect on the health of the resource.
struct Found {
    name: String,
    statement: Statement,
    effect: Option<OwnerHealth>,
    quote: String,
}

impl Found {
    fn new(name: String, scope: Scope, level: Level, value: &str, quote: String) -> Self {
        let effect = match (scope, level) {
            (Scope::System | Scope::Part, Level::Degraded | Level::Failed) => Some(OwnerHealth::Unhealthy),
            (Scope::System, Level::Healthy | Level::Running) => Some(OwnerHealth::Healthy),
            (Scope::System, Level::Unfamiliar | Level::Unsettled) => Some(OwnerHealth::Unknown),
            (Scope::Part | Scope::Detail, _) => None,
        };
        let value = value.chars().take(MAX_STORED_CHARS).collect();
        Self { name, statement: Statement { scope, level, value, is_stale: false }, effect, quote }
    }

    fn of_flag(name: &str, value: &str, quote: String) -> Option<Self> {
        let (scope, level) = read_flag(name, value)?;
        let mut found = Self::new(name.to_owned(), scope, level, value, quote);
        // The part may be optional, so this is a doubt and no fault of the system.
        if scope == Scope::Part && level.is_fault() {
            found.effect = Some(OwnerHealth::Unknown);
        }
        Some(found)
    }

    /// Reads a printer column, or a field of the status.
    fn of_column(name: &str, cell: &Value) -> Option<Self> {
        let name = shorten(name);
        let value = scalar(cell);
        let quote = format!("{}: {value}", name.to_lowercase());

        let Some(scope) = scope_of_state(&name) else {
            let flag = Self::of_flag(&name, &value, quote)?;
            return Some(Self { name: name.to_lowercase(), ..flag });
        };
        if value.is_empty() {
            return None;
        }
        Some(Self::new(name.to_lowercase(), scope, level_of_state(&value, scope), &value, quote))
    }

    fn of_condition(condition: &Value) -> Option<Self> {
        let kind = scalar(&condition["type"]);
        let value = scalar(&condition["status"]);
        // Some operators append their past states as lowercase conditions, all of which stay true.
        if kind.starts_with(char::is_lowercase) {
            return None;
        }

        let mut found = Self::of_flag(&kind, &value, format!("{kind}={value}"))?;
        if found.statement.level != Level::Healthy {
            let parts = [scalar(&condition["reason"]), scalar(&condition["message"])];
            let explanation = join(parts.iter().filter(|part| !part.is_empty()), ", ");
            found.quote += &prefixed(": ", Some(explanation).filter(|text| !text.is_empty()));
        }
        Some(found)
    }

    fn of_detail(path: &str, level: Level, value: &str) -> Self {
        Self::new(shorten(path), Scope::Detail, level, value, String::new())
    }

    /// Keeps a statement from proving health. It can still prove a fault.
    fn demote_to_part(&mut self) {
        self.statement.scope = Scope::Part;
        if self.effect != Some(OwnerHealth::Unhealthy) {
            self.effect = None;
        }
    }

    fn says_the_same_as(&self, other: &Self) -> bool {
        self.effect == other.effect && self.statement.value == other.statement.value
    }

    /// An outdated fault still counts, but outdated health does not.
    fn mark_stale(&mut self) {
        self.statement.is_stale = true;
        if self.effect == Some(OwnerHealth::Healthy) {
            self.effect = Some(OwnerHealth::Unknown);
            self.quote += " for an older spec";
        }
    }
}

impl OwnerReport {
    /// Reads `object`. `table` is its row as the API server prints it, or null.
    pub fn read(key: ObjectKey, table: &Value, object: &Value) -> Self {
        if !object["metadata"]["deletionTimestamp"].is_null() {
            return Self::deleted(key, "reports that it is being deleted");
        }

        let found = find_statements(table, object);
        let health = found.iter().filter_map(|it| it.effect).max();
        let text = health.map_or_else(|| "reports no health".to_owned(), |health| describe(&found, health));
        let health = health.unwrap_or(OwnerHealth::Unknown);

        let content = OwnerContent::Stated(OwnerStatements { health, by_name: most_important(found) });
        Self { status: OwnerStatus { key, health, text }, content }
    }
}

/// Returns the statements to store, by name.
fn most_important(mut found: Vec<Found>) -> BTreeMap<String, Statement> {
    // Details come last, and within each group the faults come first.
    found.sort_by_key(|it| (it.statement.scope == Scope::Detail, !it.statement.level.is_fault()));

    let mut by_name = BTreeMap::new();
    for Found { name, statement, .. } in found.into_iter().take(MAX_STATEMENTS) {
        by_name.entry(name).or_insert(statement);
    }
    by_name
}

fn find_statements(table: &Value, object: &Value) -> Vec<Found> {
    let status = &object["status"];
    let is_outdated = |holder: &Value| {
        let observed = &holder["observedGeneration"];
        let observed = observed.as_i64().or_else(|| observed.as_str()?.parse().ok());
        observed.zip(object["metadata"]["generation"].as_i64()).is_some_and(|(seen, current)| seen < current)
    };

    let columns = items(&table["columnDefinitions"]).zip(items(&table["rows"][0]["cells"]));
    let mut found: Vec<Found> =
        columns.filter_map(|(column, cell)| Found::of_column(column["name"].as_str()?, cell)).collect();

    let has_system_column = found.iter().any(|it| it.statement.scope == Scope::System);
    for (name, value) in status.as_object().into_iter().flatten() {
        let Some(mut field) = Found::of_column(name, value) else {
            find_details(&format!("status.{name}"), name, value, 1, &mut found);
            continue;
        };

        // Beside the columns that its authors have chosen, a field can only add a fault.
        if has_system_column && field.statement.scope == Scope::System {
            field.demote_to_part();
        }
        // A column that shows this field is already quoted.
        if found.iter().any(|it| it.says_the_same_as(&field)) {
            field.effect = None;
        }
        found.push(Found { name: format!("status.{}", shorten(name)), ..field });
    }

    for condition in items(&status["conditions"]) {
        let Some(mut read) = Found::of_condition(condition) else { continue };
        if is_outdated(condition) {
            read.mark_stale();
        }
        found.push(read);
    }

    if is_outdated(status) {
        found.iter_mut().for_each(Found::mark_stale);
    }
    found
}

/// Adds the states and the named faults below `key`. Lists of objects are skipped, because many are histories.
fn find_details(path: &str, key: &str, value: &Value, depth: usize, found: &mut Vec<Found>) {
    if depth > MAX_DEPTH || is_other_topic(key) {
        return;
    }

    let is_fault = match value {
        // An object under a code is an active alert, such as `DISK_FULL: {severity: …}`.
        Value::Object(entries) => is_code(key) || (names_fault(key) && !entries.is_empty()),
        Value::Array(entries) => names_fault(key) && !entries.is_empty(),
        Value::Bool(is_set) => names_fault(key) && *is_set,
        // A scalar needs a key like `OSD_DOWN`. Under any other, it is a message, a counter or a setting.
        Value::String(_) | Value::Number(_) => {
            is_code(key) && names_fault(key) && *value != 0 && value != "0"
        }
        Value::Null => false,
    };
    if is_fault {
        found.push(Found::of_detail(path, Level::Degraded, ""));
    } else if value.is_string() && (key == "severity" || scope_of_state(key).is_some()) {
        let state = scalar(value);
        if !state.is_empty() {
            found.push(Found::of_detail(path, level_of_state(&state, Scope::Detail), &state));
        }
    }

    for (name, entry) in value.as_object().into_iter().flatten() {
        find_details(&format!("{path}.{name}"), name, entry, depth + 1, found);
    }
}

/// Quotes the statements that decide the health.
fn describe(found: &[Found], health: OwnerHealth) -> String {
    let deciding = || found.iter().filter(|it| it.effect == Some(health));
    let quotes = abbreviate(deciding().map(|it| &it.quote), MAX_QUOTES);

    if health == OwnerHealth::Healthy && deciding().all(|it| it.statement.level == Level::Running) {
        return format!("reports {quotes}, which does not verify its data");
    }
    format!("reports {quotes}")
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn shorten(text: &str) -> String {
    clean(text).chars().take(MAX_QUOTE_CHARS).collect()
}

fn scalar(value: &Value) -> String {
    value.as_bool().map_or_else(|| shorten(value.as_str().unwrap_or_default()), |flag| flag.to_string())
}
