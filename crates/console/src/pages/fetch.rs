//! Content that a page loads on demand: descriptions, YAML, run reports, the run history and check results.

use super::keys::reflow;
use super::state::Subject;
use super::{Fetch, PageState};
use crate::dialogs::Dialog;
use crate::model::Model;
use crate::model::history::RunHistory;
use crate::update::msg::Effect;
use pitstop_domain::base::document::Document;
use pitstop_domain::cluster::detail::{ObjectDetail, ObjectRef};
use pitstop_domain::{Failure, Gate, RunId, Stamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A read-only request for the content of a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FetchRequest {
    Describe(ObjectRef),
    Yaml(ObjectRef),
    Report(RunId),
    HostLog(pitstop_domain::NodeName, pitstop_domain::health::startup::HostLog),
    Evidence(Box<crate::status::targets::Targets>),
    History,
    /// Evaluates the checks of `pitstop check`. With `hosts`, also logs in to every host.
    Checks {
        hosts: bool,
    },
}

/// The response to a [`FetchRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    Detail(ObjectDetail),
    /// An object's YAML, or a host's log.
    Text(String),
    /// A report, and the form in which it is copied.
    Report {
        document: Document,
        markdown: String,
    },
    Evidence(super::evidence::Evidence),
    History(RunHistory),
    /// The evaluated checks, and the API server's time when they were evaluated.
    Checks(Vec<Gate>, Stamp),
}

/// How often an open description or evidence is fetched again. Other content is refreshed with `r`.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(10);

/// Requests the content of the topmost page if it is missing or outdated. Forgets it once all pages are
/// closed.
pub(crate) fn fetch_if_due(model: &mut Model) -> Option<Effect> {
    let Some(Dialog::Page(page)) = model.dialog() else {
        if !model.dialogs.iter().any(|dialog| matches!(dialog, Dialog::Page(_))) {
            model.page = PageState::default();
        }
        return None;
    };

    let request = page.subject.request()?;
    let generation = model.known.generation;
    let cluster = &model.known.cluster;
    let ready_changed = match &page.subject {
        Subject::Node(name) => cluster.nodes.get(name).and_then(|row| row.ready_since),
        Subject::Pod(key) => cluster.pods().rows().get(key).and_then(|row| row.ready_changed),
        _ => None,
    };

    match &mut model.page.fetch {
        Some(fetch) if fetch.request == request && fetch.generation == generation => {
            let is_old =
                fetch.result.as_ref().is_some_and(|(_, at)| model.now.since(*at) >= DESCRIBE_INTERVAL);
            let is_due = is_old
                && !has_failed_on_host(fetch)
                && matches!(request, FetchRequest::Describe(_) | FetchRequest::Evidence(_))
                || fetch.ready_changed != ready_changed;
            if fetch.is_pending || !is_due {
                return None;
            }
            fetch.is_pending = true;
            fetch.ready_changed = ready_changed;
        }
        slot => {
            *slot = Some(Fetch {
                request: request.clone(),
                generation,
                is_pending: true,
                ready_changed,
                result: None,
                wrapped: None,
            });
        }
    }
    Some(Effect::Fetch(request))
}

/// Hosts log refused commands, and some ban the client, so only the user repeats such a request.
fn has_failed_on_host(fetch: &Fetch) -> bool {
    let (FetchRequest::Evidence(targets), Some((Ok(Content::Evidence(evidence)), _))) =
        (&fetch.request, &fetch.result)
    else {
        return false;
    };
    let lacks_log = evidence.log.as_ref().is_some_and(|log| log.lines.is_err());
    let lacks_manifest = match &evidence.flags {
        Some(Ok(flags)) => !flags.unread.is_empty(),
        Some(Err(_)) => true,
        None => false,
    };
    targets.host_log.is_some() && (lacks_log || lacks_manifest)
}

/// Stores the content of a page, unless another one has been opened since.
pub(crate) fn handle_content(
    model: &mut Model,
    request: &FetchRequest,
    result: Result<Content, Failure>,
) -> Vec<Effect> {
    if let Ok(Content::History(history)) = &result {
        model.known.history = history.clone();
    }
    if let Some(fetch) = model.page.fetch.as_mut().filter(|fetch| fetch.request == *request) {
        fetch.is_pending = false;
        fetch.result = Some((result, model.now));
        fetch.wrapped = None;
        reflow(model);
    }
    Vec::new()
}
