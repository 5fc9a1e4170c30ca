//! The `get` and `list` verbs, returning objects, tables or metadata only.

use axum::body::Body;
use axum::response::Response;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;

use super::paging::{self, Page};
use super::request::{Call, Target};
use super::response::{self, Representation};
use super::selector::Selection;
use super::{Api, events, table};
use crate::{JsonExt, Status};

/// Handles a `get` of one object.
pub(super) fn get(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    Ok(object_response(api, call, target, 200, &*api.get_target(target)?))
}

/// Builds a response with `object` in the representation that the client requested.
pub(super) fn object_response(
    api: &Api,
    call: &Call,
    target: &Target,
    code: u16,
    object: &Value,
) -> Response {
    let served = events::to_served(target, object);
    match response::negotiate(call) {
        Representation::Object => response::json(code, &served),
        Representation::Partial => response::json(code, &response::partial(&served)),
        Representation::Table => {
            let metadata = json!({ "resourceVersion": object["metadata"]["resourceVersion"] });
            let options = table::Options::from_call(call);
            response::json(code, &table::build_table(api, target, &[object], &options, &metadata))
        }
    }
}

/// Handles a `list` request.
pub(super) fn list(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let selection = Selection::new(call, target)?;
    let page = paging::list_page(api, call, target, &selection)?;
    Ok(list_response(api, call, target, &page))
}

/// Builds a response with `page` in the representation that the client requested.
pub(super) fn list_response(api: &Api, call: &Call, target: &Target, page: &Page) -> Response {
    let mut metadata = json!({ "resourceVersion": page.revision.to_string() });
    if let Some(token) = &page.continue_token {
        metadata["continue"] = json!(token);
    }
    if let Some(remaining) = page.remaining {
        metadata["remainingItemCount"] = json!(remaining);
    }

    let representation = response::negotiate(call);
    if representation == Representation::Table {
        let options = table::Options::from_call(call);
        return response::json(200, &table::build_table(api, target, &page.items, &options, &metadata));
    }

    let (kind, api_version) = response::list_kind(target.served, representation);
    let kind = json!(kind);
    let api_version = json!(api_version);
    let mut text = format!(r#"{{"kind":{kind},"apiVersion":{api_version},"metadata":{metadata},"items":["#);
    for (index, object) in page.items.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        let served = events::to_served(target, object);
        match (representation, served) {
            (Representation::Partial, served) => text.push_str(&response::partial(&served).to_string()),
            (_, Cow::Owned(converted)) => text.push_str(&item_text(&converted)),
            (_, Cow::Borrowed(_)) => text.push_str(&api.list_cache.text_of(object, item_text)),
        }
    }

    text.push_str("]}");
    response::build(200, "application/json", Body::from(text))
}

/// Serializes a list item, which has no `kind` and no `apiVersion`.
fn item_text(object: &Value) -> String {
    let fields = object.fields().filter(|(field, _)| *field != "kind" && *field != "apiVersion");
    serde_json::to_string(&fields.collect::<BTreeMap<_, _>>()).unwrap_or_default()
}
