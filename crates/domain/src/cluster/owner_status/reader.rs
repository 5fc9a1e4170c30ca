//! Finds the statements about health in a custom resource and its printer columns.
//!
//! All statements are stored, so that a later status can be compared with them. Some also have an *effect* on
//! the resource's overall health, and the worst effect decides it.

use super::vocabulary::{is_code, is_other_topic, level_of_state, names_fault, read_flag, scope_of_state};
use super::{Level, OwnerContent, OwnerHealth, OwnerReport, OwnerStatements, OwnerStatus, Scope, Statement};
use crate::base::secret::clean;
use crate::base::text::{abbreviate, join};
use crate::cluster::temporary_change::ObjectKey;
use serde_json::Value;
use std::collections::BTreeMap;

const MAX_QUOTES: usize = 3;
const MAX_QUOTE_CHARS: usize = 160;
/// These limits keep a journal line small, whatever a status contains.
const MAX_STORED_CHARS: usize = 80;
const MAX_STATEMENTS: usize = 64;
const MAX_DEPTH: usize = 4;

/// The form of a statement's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// Such as `health: yellow`.
    State,
    /// Such as `Ready: True`.
    Flag,
}

fn effect_of(scope: Scope, form: Form, level: Level) -> Option<OwnerHealth> {
    match (scope, level) {
        (Scope::System, Level::Healthy | Level::Running) => Some(OwnerHealth::Healthy),
        (Scope::System, Level::Unfamiliar | Level::Unsettled) => Some(OwnerHealth::Unknown),

        // A flag such as `MonitoringReady` is also false for a part that is switched off.
        (Scope::Part, Level::Degraded | Level::Failed) if form == Form::Flag => Some(OwnerHealth::Unknown),
        (Scope::System | Scope::Part, Level::Degraded | Level::Failed) => Some(OwnerHealth::Unhealthy),

        // A part cannot prove health, and a detail matters only if it changes.
        (Scope::Part | Scope::Detail, _) => None,
    }
}

/// A statement, with its effect on the health of the resource.
struct Found {
    /// The key under which it is stored.
    name: String,
    statement: Statement,
    effect: Option<OwnerHealth>,
    /// How it is shown to the user.
    quote: String,
}

impl Found {
    fn new(name: String, scope: Scope, form: Form, level: Level, value: &str, quote: String) -> Self {
        let value = value.chars().take(MAX_STORED_CHARS).collect();
        let statement = Statement { scope, level, value, is_stale: false };
        Self { name, statement, effect: effect_of(scope, form, level), quote }
    }

    /// Reads a printer column or a field of the status, which is to be stored as `stored_name`.
    fn of_named_value(stored_name: String, name: &str, value: &Value) -> Option<Self> {
        let name = shorten(name);
        let value = text_or_bool(value);
        if value.is_empty() {
            return None;
        }

        let quote = format!("{}: {value}", name.to_lowercase());
        if let Some(scope) = scope_of_state(&name) {
            return Some(Self::new(
                stored_name,
                scope,
                Form::State,
                level_of_state(&value, scope),
                &value,
                quote,
            ));
        }
        let (scope, level) = read_flag(&name, &value)?;
        Some(Self::new(stored_name, scope, Form::Flag, level, &value, quote))
    }

    fn of_condition(condition: &Value) -> Option<Self> {
        let kind = text_or_bool(&condition["type"]);
        let value = text_or_bool(&condition["status"]);
        // Some operators append their past states as lowercase conditions, all of which stay true.
        if kind.starts_with(char::is_lowercase) {
            return None;
        }
        let (scope, level) = read_flag(&kind, &value)?;

        let mut quote = format!("{kind}={value}");
        let parts = [text_or_bool(&condition["reason"]), text_or_bool(&condition["message"])];
        let explanation = join(parts.iter().filter(|part| !part.is_empty()), ", ");
        if level != Level::Healthy && !explanation.is_empty() {
            quote = format!("{quote}: {explanation}");
        }
        Some(Self::new(kind, scope, Form::Flag, level, &value, quote))
    }

    fn of_detail(path: &str, level: Level, value: &str) -> Self {
        Self::new(shorten(path), Scope::Detail, Form::State, level, value, String::new())
    }

    /// Keeps a statement from proving health. It can still prove a fault.
    fn demote_to_part(&mut self) {
        self.statement.scope = Scope::Part;
        self.effect = effect_of(Scope::Part, Form::State, self.statement.level);
    }

    fn repeats(&self, other: &Self) -> bool {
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
    let mut found = read_columns(table);
    add_fields(status, &mut found);

    for condition in items(&status["conditions"]) {
        let Some(mut read) = Found::of_condition(condition) else { continue };
        if is_outdated(condition, object) {
            read.mark_stale();
        }
        found.push(read);
    }

    if is_outdated(status, object) {
        found.iter_mut().for_each(Found::mark_stale);
    }
    found
}

/// Returns whether a status or a condition describes an older spec of `object`.
fn is_outdated(status: &Value, object: &Value) -> bool {
    let observed = &status["observedGeneration"];
    let observed = observed.as_i64().or_else(|| observed.as_str()?.parse().ok());
    observed.zip(object["metadata"]["generation"].as_i64()).is_some_and(|(seen, current)| seen < current)
}

fn read_columns(table: &Value) -> Vec<Found> {
    let mut found = Vec::new();
    for (column, cell) in items(&table["columnDefinitions"]).zip(items(&table["rows"][0]["cells"])) {
        let Some(name) = column["name"].as_str() else { continue };
        // In lowercase, the column `Ready` is stored apart from the condition `Ready`.
        found.extend(Found::of_named_value(shorten(name).to_lowercase(), name, cell));
    }
    found
}

/// Adds the fields of `status` to `found`, which has the columns.
fn add_fields(status: &Value, found: &mut Vec<Found>) {
    let has_system_column = found.iter().any(|it| it.statement.scope == Scope::System);
    for (name, value) in status.as_object().into_iter().flatten() {
        let Some(mut field) = Found::of_named_value(format!("status.{}", shorten(name)), name, value) else {
            find_details(&format!("status.{name}"), name, value, 1, found);
            continue;
        };

        // The operator's authors have chosen its columns to show the health, so a field can only add a fault.
        if has_system_column && field.statement.scope == Scope::System {
            field.demote_to_part();
        }
        // A column usually shows a field. Only statements with an effect are quoted, so this one is not repeated.
        if found.iter().any(|earlier| field.repeats(earlier)) {
            field.effect = None;
        }
        found.push(field);
    }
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
        Value::String(_) | Value::Number(_) => is_code(key) && names_fault(key) && !is_zero(value),
        Value::Null => false,
    };
    if is_fault {
        found.push(Found::of_detail(path, Level::Degraded, ""));
    } else if value.is_string() && (key == "severity" || scope_of_state(key).is_some()) {
        let state = text_or_bool(value);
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

fn is_zero(value: &Value) -> bool {
    value.as_i64() == Some(0) || value.as_str() == Some("0")
}

/// Returns an empty string for any other value, such as a number.
fn text_or_bool(value: &Value) -> String {
    match value {
        Value::Bool(flag) => flag.to_string(),
        Value::String(text) => shorten(text),
        _ => String::new(),
    }
}
