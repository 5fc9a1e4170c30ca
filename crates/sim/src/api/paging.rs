//! List pagination and revisions: `limit`, `continue`, `resourceVersion` and `resourceVersionMatch`.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::Api;
use super::request::{Call, Target};
use super::selector::Selection;
use crate::store::{indexed_field, meta};
use crate::{FieldError, Object, Status};

/// How long a continue token stays valid, matching etcd's compaction interval.
const CONTINUE_TTL: Duration = Duration::from_mins(5);
/// The maximum number of paginated lists that are retained.
const MAX_SNAPSHOTS: usize = 64;

/// Snapshots of the lists that clients are still paging through.
#[derive(Debug, Default)]
pub(super) struct ListSnapshots {
    /// The last assigned ID and the snapshots, oldest first.
    open: Mutex<(u64, VecDeque<Snapshot>)>,
}

#[derive(Debug, Clone)]
struct Snapshot {
    id: u64,
    revision: u64,
    items: Arc<Vec<Object>>,
    expires_at: Instant,
}

/// One page of a list.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) revision: u64,
    pub(super) items: Vec<Object>,
    /// The token for the next page, or `None` on the last page.
    pub(super) continue_token: Option<String>,
    pub(super) remaining: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ContinueToken {
    v: String,
    /// The list's revision, or -1 to continue from the current state.
    rv: i64,
    /// The last key returned, as `namespace/name`.
    start: String,
    #[serde(default)]
    id: u64,
    #[serde(default)]
    offset: usize,
}

impl ContinueToken {
    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(json!(self).to_string())
    }

    fn decode(text: &str) -> Result<ContinueToken, Status> {
        let bad = || Status::bad_request("continue key is not valid: invalid encoding");
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| bad())?;
        serde_json::from_slice(&bytes).map_err(|_| bad())
    }
}

impl ListSnapshots {
    fn insert(&self, revision: u64, items: Arc<Vec<Object>>) -> u64 {
        let mut open = self.open.lock();
        open.0 += 1;
        let id = open.0;
        open.1.push_back(Snapshot { id, revision, items, expires_at: Instant::now() + CONTINUE_TTL });
        if open.1.len() > MAX_SNAPSHOTS {
            open.1.pop_front();
        }
        id
    }

    fn find(&self, id: u64) -> Option<Snapshot> {
        let open = self.open.lock();
        let now = Instant::now();
        open.1.iter().find(|s| s.id == id && now < s.expires_at).cloned()
    }
}

/// Parses a `resourceVersion` query parameter.
pub(super) fn parse_revision(text: &str) -> Result<u64, Status> {
    text.parse().map_err(|_| {
        Status::bad_request(format!(
            "resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        ))
    })
}

/// Builds the 504 error for a revision in the future.
pub(super) fn revision_too_large(requested: u64, current: u64) -> Status {
    Status::new(
        504,
        "Timeout",
        format!("Timeout: Too large resource version: {requested}, current: {current}"),
    )
    .with_cause("ResourceVersionTooLarge", "Too large resource version", None)
    .with_retry_after(1)
}

fn validate_version_match(call: &Call) -> Result<(), FieldError> {
    let forbidden = |message: &str| Err(FieldError::forbidden("resourceVersionMatch", message));
    if call.has_param("sendInitialEvents") {
        return Err(FieldError::forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
    }
    let Some(mode) = call.param("resourceVersionMatch") else { return Ok(()) };

    match (mode, call.param("resourceVersion")) {
        (_, None) => forbidden("resourceVersionMatch is forbidden unless resourceVersion is provided"),
        _ if call.param("continue").is_some() => {
            forbidden("resourceVersionMatch is forbidden when continue is provided")
        }
        ("Exact", Some("0")) => {
            forbidden("resourceVersionMatch \"Exact\" is forbidden for resourceVersion \"0\"")
        }
        ("Exact" | "NotOlderThan", _) => Ok(()),
        (other, _) => {
            Err(FieldError::unsupported("resourceVersionMatch", other, r#""Exact", "NotOlderThan""#))
        }
    }
}

/// Returns the page of the list that the request selects.
pub(super) fn list_page(
    api: &Api,
    call: &Call,
    target: &Target,
    selection: &Selection,
) -> Result<Page, Status> {
    validate_version_match(call).map_err(|error| Status::invalid_options("ListOptions", &error))?;
    let limit = call.number("limit")?.unwrap_or(0);
    let pager = Pager { api, target, selection, limit };
    if let Some(token) = call.param("continue") {
        if call.param("resourceVersion").is_some_and(|rv| rv != "0") {
            return Err(Status::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        return pager.resume(&ContinueToken::decode(token)?);
    }

    let (revision, items) = list_at_revision(api, call, target, selection)?;
    // Revision "0" is served from the watch cache, which does not paginate.
    let limit = if call.param("resourceVersion") == Some("0") { 0 } else { limit };
    Ok(Pager { limit, ..pager }.first_page(revision, items))
}

/// Returns at least the objects that `selection` matches.
fn list_at_revision(
    api: &Api,
    call: &Call,
    target: &Target,
    selection: &Selection,
) -> Result<(u64, Vec<Object>), Status> {
    let namespace = target.namespace.as_deref();
    let (current, items) =
        match indexed_field(target.stored).and_then(|field| selection.required_value(field)) {
            Some(value) => api.store.list_by_field(target.stored, namespace, value),
            None => api.store.list_with_revision(target.stored, namespace),
        };
    let Some(text) = call.param("resourceVersion") else { return Ok((current, items)) };

    let requested = parse_revision(text)?;
    if requested > current {
        return Err(revision_too_large(requested, current));
    }

    let exact = match call.param("resourceVersionMatch") {
        Some(mode) => mode == "Exact",
        None => call.param("limit").is_some() && requested > 0,
    };
    if !exact {
        return Ok((current, items));
    }

    let gone = || Status::expired("The resourceVersion for the provided list is too old.");
    let items = api.store.list_exact(target.stored, namespace, requested).map_err(|_| gone())?;
    Ok((requested, items))
}

/// Splits a list into pages of at most `limit` objects. A limit of 0 disables pagination.
struct Pager<'a> {
    api: &'a Api,
    target: &'a Target,
    selection: &'a Selection,
    limit: usize,
}

impl Pager<'_> {
    fn first_page(&self, revision: u64, mut items: Vec<Object>) -> Page {
        items.retain(|object| self.selection.matches(object));
        self.page(revision, &Arc::new(items), None, 0)
    }

    /// Returns the page at `offset`. If more pages follow, saves a snapshot unless `id` already names one.
    fn page(&self, revision: u64, items: &Arc<Vec<Object>>, id: Option<u64>, offset: usize) -> Page {
        let rest = items.get(offset..).unwrap_or_default();
        let limit = self.limit;
        if limit == 0 || rest.len() <= limit {
            return Page { revision, items: rest.to_vec(), continue_token: None, remaining: None };
        }
        let remaining = self.selection.is_everything().then_some(rest.len() - limit);
        let start = format!("{}/{}", meta::namespace(&rest[limit - 1]), meta::name(&rest[limit - 1]));
        let id = id.unwrap_or_else(|| self.api.list_snapshots.insert(revision, items.clone()));
        let rv = i64::try_from(revision).unwrap_or(i64::MAX);
        let token = ContinueToken { v: "meta.k8s.io/v1".to_owned(), rv, start, id, offset: offset + limit };
        Page { revision, items: rest[..limit].to_vec(), continue_token: Some(token.encode()), remaining }
    }

    fn resume(&self, token: &ContinueToken) -> Result<Page, Status> {
        let Pager { api, target, .. } = self;
        if token.rv < 0 {
            let (revision, mut items) =
                api.store.list_with_revision(target.stored, target.namespace.as_deref());
            let start = token.start.split_once('/').unwrap_or_default();
            items.retain(|object| (meta::namespace(object), meta::name(object)) > start);
            return Ok(self.first_page(revision, items));
        }
        let found =
            api.list_snapshots.find(token.id).filter(|s| api.store.check_not_compacted(s.revision).is_ok());
        let snapshot = found.ok_or_else(|| expired_token_error(token))?;
        Ok(self.page(snapshot.revision, &snapshot.items, Some(snapshot.id), token.offset))
    }
}

/// Builds the 410 error, with a token for continuing inconsistently (`handleErrorInconsistent` in
/// `storage/continue.go`).
fn expired_token_error(token: &ContinueToken) -> Status {
    let fresh = ContinueToken { v: token.v.clone(), rv: -1, start: token.start.clone(), id: 0, offset: 0 };
    let mut status = Status::expired(
        "The provided continue parameter is too old to display a consistent list result. You can start a new list \
         without the continue parameter, or use the continue token in this response to retrieve the remainder of the \
         results. Continuing with the provided token results in an inconsistent list - objects that were created, \
         modified, or deleted between the time the first chunk was returned and now may show up in the list.",
    );
    status.metadata = Some(json!({ "continue": fresh.encode() }));
    status
}
