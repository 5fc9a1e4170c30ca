//! The state of the topmost page: its search, its selection and the content that it has loaded.

use super::evidence::OpenProblem;
use super::fetch::{Content, FetchRequest};
use crate::input::typing::TextField;
use crate::widgets::cell::Cell;
use pitstop_domain::cluster::detail::ObjectRef;
use pitstop_domain::{BudgetKey, Failure, Generation, NodeName, OpId, PodKey, Remedy, RunId, Source, Stamp};
use serde::{Deserialize, Serialize};

/// The state of the topmost page. It is reset when the last page closes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PageState {
    pub search: Search,
    /// The run selected in the run history. If `None` or hidden, the first run is selected.
    pub run: Option<RunId>,
    /// The ID of the selected problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Not serialized, so that the contents of objects stay out of recordings.
    #[serde(skip)]
    pub fetch: Option<Fetch>,
}

/// A text search in a page. In the run history, it filters the rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub text: TextField,
    pub is_typing: bool,
    /// The indexes of the rows that contain the text.
    pub matches: Vec<usize>,
    /// The index of the current match in `matches`.
    pub current: usize,
}

/// A request for a page's content, with its latest result.
#[derive(Debug, Clone, PartialEq)]
pub struct Fetch {
    pub request: FetchRequest,
    pub generation: Generation,
    pub is_pending: bool,
    /// The described object's last change in readiness at the time of the request.
    pub ready_changed: Option<Stamp>,
    /// The latest result and when it arrived.
    pub result: Option<(Result<Content, Failure>, Stamp)>,
    /// A text width and the rows of a long document at that width, so that frames do not wrap it again.
    pub wrapped: Option<(usize, Vec<Cell>)>,
}

impl PageState {
    /// Returns the fetch that belongs to the page for `subject`, if any.
    pub fn fetch_for(&self, subject: &Subject) -> Option<&Fetch> {
        self.fetch.as_ref().filter(|fetch| subject.request().as_ref() == Some(&fetch.request))
    }

    /// Returns the content loaded for `subject`, or `None` if it has not arrived yet.
    pub fn content(&self, subject: &Subject) -> Option<&Result<Content, Failure>> {
        self.fetch_for(subject)?.result.as_ref().map(|(result, _)| result)
    }
}

impl Subject {
    /// Returns the node, pod or PDB that the page shows, if any.
    pub fn object(&self) -> Option<ObjectRef> {
        match self {
            Self::Node(name) => Some(ObjectRef::Node(name.clone())),
            Self::Pod(key) => Some(ObjectRef::Pod(key.clone())),
            Self::Budget(key) => Some(ObjectRef::Budget(key.clone())),
            Self::Yaml(object) => Some(object.clone()),
            _ => None,
        }
    }

    /// Returns the content that the page has to load, if any.
    pub fn request(&self) -> Option<FetchRequest> {
        match self {
            Self::Yaml(object) => Some(FetchRequest::Yaml(object.clone())),
            Self::Report(run) => Some(FetchRequest::Report(run.clone())),
            Self::HostLog(node, log) => Some(FetchRequest::HostLog(node.clone(), log.clone())),
            Self::Evidence(open) => Some(FetchRequest::Evidence(Box::new(open.targets.clone()))),
            Self::Runs => Some(FetchRequest::History),
            Self::Checks { hosts } => Some(FetchRequest::Checks { hosts: *hosts }),
            _ => self.object().map(FetchRequest::Describe),
        }
    }
}

/// The subject of a details page. The page's text is computed at render time, so it stays current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Node(NodeName),
    Pod(PodKey),
    Member(u64),
    Budget(BudgetKey),
    #[serde(rename = "way")]
    Remedy(BudgetKey, Remedy),
    #[serde(rename = "orphans")]
    Unfinished,
    Lock,
    Runs,
    Line(u64),
    Step(OpId, usize),
    #[serde(rename = "turn")]
    NodeRun(NodeName),
    #[serde(rename = "story")]
    Timeline,
    Source(Source),
    Yaml(ObjectRef),
    Report(RunId),
    /// The checks behind the confirmation dialog below the page.
    Preflight,
    Problems,
    Evidence(Box<OpenProblem>),
    /// The components that a node needs, and their states.
    Startup(NodeName),
    HostLog(NodeName, pitstop_domain::health::startup::HostLog),
    /// The results of the cluster-wide checks. With `hosts`, they include SSH access.
    Checks {
        hosts: bool,
    },
}

/// A scrollable details page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The subject from which the page's lines are computed.
    pub subject: Subject,
    /// The index of the first visible line.
    pub scroll: usize,
}
