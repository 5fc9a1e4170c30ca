//! The `get` and `list` verbs, returning objects, tables or metadata only.

use axum::body::Body;
use axum::response::Response;
use serde::ser::{Serialize, Serializer};
use serde_json::{Value, json};

use super::paging::{self, Page};
use super::request::{Call, Target};
use super::response::{self, Representation};
use super::selector::Selection;
use super::{Api, events, table};
use crate::{JsonExt, Object, Status};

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
    let items = page.items.iter().map(|object| Item { object, target, representation }).collect();
    let list = List { kind, api_version, metadata, items };
    match serde_json::to_string(&list) {
        Ok(text) => response::build(200, "application/json", Body::from(text)),
        Err(error) => response::failure(&Status::internal(error)),
    }
}

#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct List<'a> {
    kind: String,
    api_version: String,
    metadata: Value,
    items: Vec<Item<'a>>,
}

/// A list item, which is serialized without its `kind` and `apiVersion`.
struct Item<'a> {
    object: &'a Object,
    target: &'a Target,
    representation: Representation,
}

impl Serialize for Item<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let served = events::to_served(self.target, self.object);
        if self.representation == Representation::Partial {
            return response::partial(&served).serialize(serializer);
        }
        serializer
            .collect_map(served.fields().filter(|(field, _)| *field != "kind" && *field != "apiVersion"))
    }
}
