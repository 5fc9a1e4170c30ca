//! Converts Events between the core group's form, which is stored, and `events.k8s.io/v1`.

use std::borrow::Cow;

use serde_json::{Value, json};

use super::request::Target;
use crate::JsonExt;
use crate::store::resources::EVENTS_V1;

/// Pairs of a core field name and its `events.k8s.io` equivalent.
const FIELD_NAMES: &[(&str, &str)] = &[
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

fn rename_fields(object: &Value, api_version: &str, to_new: bool) -> Value {
    let rename = |field: &str| {
        let mut names = FIELD_NAMES.iter().map(|&(old, new)| if to_new { (old, new) } else { (new, old) });
        names.find(|(from, _)| *from == field).map_or(field, |(_, to)| to).to_owned()
    };
    let mut out: Value = object.fields().map(|(field, value)| (rename(field), value.clone())).collect();
    out["apiVersion"] = json!(api_version);
    out
}

/// Converts a stored object to the API version that `target` requests.
pub(super) fn to_served<'a>(target: &Target, object: &'a Value) -> Cow<'a, Value> {
    if *target.served == EVENTS_V1 {
        Cow::Owned(rename_fields(object, "events.k8s.io/v1", true))
    } else {
        Cow::Borrowed(object)
    }
}

/// Converts an object from the API version of `target` to its storage form.
pub(super) fn to_stored(target: &Target, object: Value) -> Value {
    if *target.served == EVENTS_V1 { rename_fields(&object, "v1", false) } else { object }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_round_trips() {
        let core =
            json!({ "apiVersion": "v1", "kind": "Event", "message": "m", "involvedObject": { "name": "n" } });
        let new = rename_fields(&core, "events.k8s.io/v1", true);
        assert_eq!(new["note"], "m");
        assert_eq!(new["regarding"]["name"], "n");
        assert_eq!(rename_fields(&new, "v1", false), core);
    }
}
