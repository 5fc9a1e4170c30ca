//! Serves watch requests: the initial state if requested, then changes and bookmarks until the client
//! disconnects or the watch times out.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::stream;
use serde_json::{Value, json};
use tokio::sync::watch as signal;
use tokio::time::{Instant, sleep_until};

use super::faults::Connection;
use super::paging::parse_revision;
use super::request::{Call, Target};
use super::response::{self, Representation};
use super::selector::Selection;
use super::{Api, events, table};
use crate::store::{Change, Gone, Subscription, meta};
use crate::{ChangeKind, FieldError, Status};

/// The timeout of a watch whose client does not set one.
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(30);
/// The annotation on the bookmark that ends the initial events (KEP-3157).
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// Starts a watch on `target` and returns its streaming response.
pub(super) fn watch(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let selection = Selection::new(call, target)?;
    let send_initial_events = parse_send_initial_events(call)?;
    let timeout = call
        .number("timeoutSeconds")?
        .filter(|seconds| *seconds > 0)
        .map_or(DEFAULT_TIMEOUT, Duration::from_secs);

    let revision = call.param("resourceVersion").map(parse_revision).transpose()?.unwrap_or(0);
    let now = Instant::now();
    let mut watcher = Watcher {
        api: api.clone(),
        target: target.clone(),
        selection,
        form: response::negotiate(call),
        table: table::Options::from_call(call),
        allow_bookmarks: call.flag("allowWatchBookmarks"),
        subscription: None,
        pending: VecDeque::new(),
        ended: false,
        deadline: now + timeout,
        next_bookmark: now + api.options.bookmark_interval,
        connection: api.faults.connection(),
        quorum: api.options.quorum.clone(),
    };

    match send_initial_events {
        Some(true) => watcher.start_with_list(true),
        None if revision == 0 => watcher.start_with_list(false),
        Some(false) if revision == 0 => watcher.start_at(api.store.revision()),
        None | Some(false) => watcher.start_at(revision),
    }

    let frames =
        stream::unfold(watcher, async |mut watcher| watcher.next().await.map(|frame| (frame, watcher)));
    Ok(response::build(200, "application/json", Body::from_stream(frames)))
}

/// Returns the `sendInitialEvents` parameter, if set, after validating it against `resourceVersionMatch` as
/// apimachinery's `validation.ValidateListOptions` does.
fn parse_send_initial_events(call: &Call) -> Result<Option<bool>, Status> {
    let message = match (call.has_param("sendInitialEvents"), call.param("resourceVersionMatch")) {
        (false, None) => return Ok(None),
        (true, Some("NotOlderThan")) => return Ok(Some(call.flag("sendInitialEvents"))),
        (false, _) => "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
        (true, _) => "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
    };
    Err(Status::invalid_options("ListOptions", &FieldError::forbidden("resourceVersionMatch", message)))
}

/// The server-side state of one open watch.
struct Watcher {
    api: Api,
    target: Target,
    selection: Selection,
    form: Representation,
    table: table::Options,
    allow_bookmarks: bool,
    subscription: Option<Subscription>,
    /// Encoded events that have not been sent yet.
    pending: VecDeque<Bytes>,
    ended: bool,
    deadline: Instant,
    next_bookmark: Instant,
    connection: signal::Receiver<Connection>,
    quorum: Option<signal::Receiver<bool>>,
}

/// The reason that a waiting watcher woke up.
enum Wakeup {
    Disconnected,
    TimedOut,
    BookmarkDue,
    /// The next change in the store, or `None` if the subscription has expired.
    Changed(Option<Change>),
}

impl Watcher {
    fn start_with_list(&mut self, send_end_bookmark: bool) {
        let (revision, objects) =
            self.api.store.list_with_revision(self.target.stored, self.target.namespace.as_deref());
        for object in objects {
            if self.selection.matches(&object) {
                self.queue_object("ADDED", &object);
            }
        }
        if send_end_bookmark && self.allow_bookmarks {
            self.pending.push_back(self.encode_bookmark(revision, true));
        }
        self.start_at(revision);
    }

    fn start_at(&mut self, revision: u64) {
        match self.api.store.subscribe_to(self.target.stored, revision) {
            Ok(subscription) => self.subscription = Some(subscription),
            Err(Gone { oldest }) => {
                self.fail(&Status::expired(format!("too old resource version: {revision} ({oldest})")));
            }
        }
    }

    /// Ends the watch with an `ERROR` event, which is how the API server's cacher reports errors once a watch
    /// has started.
    fn fail(&mut self, status: &Status) {
        self.ended = true;
        self.pending.push_back(encode_event("ERROR", &status.to_value()));
    }

    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            if let Some(frame) = self.pending.pop_front() {
                return Some(Ok(frame));
            }
            if self.ended {
                return None;
            }

            match self.wait().await {
                Wakeup::Disconnected => {
                    self.ended = true;
                    return Some(Err(crate::wire::connection_reset()));
                }
                Wakeup::TimedOut => {
                    self.ended = true;
                    self.queue_bookmark();
                }
                Wakeup::BookmarkDue => {
                    self.next_bookmark = Instant::now() + self.api.options.bookmark_interval;
                    self.queue_bookmark();
                }
                Wakeup::Changed(None) => {
                    self.fail(&Status::expired("The resourceVersion for the provided watch is too old."));
                }
                Wakeup::Changed(Some(change)) => self.queue_change(&change),
            }
        }
    }

    async fn wait(&mut self) -> Wakeup {
        let Some(subscription) = self.subscription.as_mut() else { return Wakeup::Changed(None) };
        let mut connection = self.connection.clone();
        let quorum = &mut self.quorum;
        let change = async {
            let _ = connection.wait_for(|state| *state != Connection::Hanging).await;
            if let Some(quorum) = quorum {
                let _ = quorum.wait_for(|has_quorum| *has_quorum).await;
            }
            subscription.next().await
        };

        tokio::select! {
            biased;
            _ = self.connection.wait_for(|state| *state == Connection::Down) => Wakeup::Disconnected,
            () = sleep_until(self.deadline) => Wakeup::TimedOut,
            change = change => Wakeup::Changed(change),
            () = sleep_until(self.next_bookmark), if self.allow_bookmarks => Wakeup::BookmarkDue,
        }
    }

    /// Queues a bookmark, unless bookmarks are disabled or the watch is stalled.
    fn queue_bookmark(&mut self) {
        let is_stalled = self.quorum.as_ref().is_some_and(|quorum| !*quorum.borrow())
            || *self.connection.borrow() == Connection::Hanging;
        if let (true, false, Some(subscription)) = (self.allow_bookmarks, is_stalled, &self.subscription) {
            self.pending.push_back(self.encode_bookmark(subscription.revision(), false));
        }
    }

    /// Queues the event for a change. An object that enters the selection is reported as added, and one that
    /// leaves it as deleted.
    fn queue_change(&mut self, change: &Change) {
        if self.target.namespace.as_deref().is_some_and(|ns| ns != meta::namespace(&change.object)) {
            return;
        }

        let accepts = |object: &Value| self.selection.matches(object);
        let is_selected = change.kind != ChangeKind::Deleted && accepts(&change.object);
        let was_selected = change.previous.as_ref().is_some_and(|object| accepts(object));
        match (was_selected, is_selected) {
            (false, true) => self.queue_object("ADDED", &change.object),
            (true, true) => self.queue_object("MODIFIED", &change.object),
            (true, false) => {
                // Send the last state that matched, with the revision of the change.
                let mut last = Value::clone(change.previous.as_ref().unwrap_or(&change.object));
                last["metadata"]["resourceVersion"] = json!(change.revision.to_string());
                self.queue_object("DELETED", &last);
            }
            (false, false) => {}
        }
    }

    fn queue_object(&mut self, kind: &str, object: &Value) {
        let served = events::to_served(&self.target, object);
        let frame = match self.form {
            Representation::Object => encode_event(kind, &served),
            Representation::Partial => encode_event(kind, &response::partial(&served)),
            Representation::Table => {
                let metadata = json!({ "resourceVersion": object["metadata"]["resourceVersion"] });
                let rows = std::slice::from_ref(object);
                let table = table::build_table(&self.api, &self.target, rows, &self.table, &metadata);
                // Only the first event of a watch has the column definitions.
                self.table.omit_columns = true;
                encode_event(kind, &table)
            }
        };
        self.pending.push_back(frame);
    }

    fn encode_bookmark(&self, revision: u64, initial_end: bool) -> Bytes {
        let mut metadata = json!({ "resourceVersion": revision.to_string(), "creationTimestamp": null });
        if initial_end {
            metadata["annotations"] = json!({ INITIAL_EVENTS_END: "true" });
        }

        let object = match self.form {
            Representation::Object => json!({
                "kind": self.target.served.kind, "apiVersion": self.target.served.api_version(), "metadata": metadata,
            }),
            Representation::Partial => response::partial(&json!({ "metadata": metadata })),
            Representation::Table => {
                json!({ "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata, "columnDefinitions": [], "rows": [] })
            }
        };
        encode_event("BOOKMARK", &object)
    }
}

fn encode_event(kind: &str, object: &Value) -> Bytes {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n").into()
}
