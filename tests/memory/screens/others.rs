//! Console fixtures for another user's lock, missing permissions and the leftovers of an earlier run.

use super::cluster::{FIRST_GENERATION, connected};
use super::{ago, send};
use pitstop::console::model::Model;
use pitstop::console::update::msg::{Msg, UnfinishedRun};
use pitstop::domain::base::ids::RunId;
use pitstop::domain::cluster::lock::LeaseRow;
use pitstop::domain::run::access;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::leftover::{LeftoverChange, LeftoverState};
use std::time::Duration;

/// Returns a model in which another user holds the maintenance lock. The lock is stale unless `is_alive` is
/// set.
pub fn locked(is_alive: bool) -> Model {
    let mut model = connected();
    model.known.cluster.lock = Some(LeaseRow {
        holder: "bob@there".to_owned(),
        run: Some("reboot-cp-2-20261120T025901-77aa".into()),
        step: Some("drain".to_owned().into()),
        node: Some("cp-2".into()),
        since: Some(ago(732)),
        renewed: Some(ago(if is_alive { 4 } else { 340 })),
        lasts: Duration::from_secs(30),
        failure_note: None,
        observed: Some(ago(if is_alive { 4 } else { 340 })),
    });
    model
}

/// Returns a model in which the user lacks permission to evict pods.
pub fn eviction_forbidden() -> Model {
    let mut model = connected();
    let review = |permission: access::Permission| {
        let is_denied = permission.resource == "pods" && permission.subresource == "eviction";
        let reason =
            "needs a role with apiGroups: [\"\"], resources: [\"pods/eviction\"], verbs: [\"create\"]";
        (permission, is_denied.then(|| reason.to_owned()))
    };
    send(&mut model, Msg::Access(FIRST_GENERATION, access::all().into_iter().map(review).collect()));
    model
}

/// Returns a model with the verified leftovers of an earlier run: one still in effect, one already reverted
/// and one unknown.
pub fn with_leftovers() -> Model {
    let mut model = connected();
    let run = RunId::from("reboot-cp-2-20261120T025901-77aa");
    let leftovers = [
        ("cp-2 is cordoned by this run: pitstop uncordon cp-2", Some(LeftoverState::Still)),
        (
            "the maintenance lock was not released and is no longer being renewed",
            Some(LeftoverState::PutBack),
        ),
        (
            "PDB payments/ledger has minAvailable 1 instead of 2",
            Some(LeftoverState::Unknown("the cluster is unreachable".to_owned())),
        ),
        ("3 pods evicted from cp-2 do not move back", None),
    ];

    let earlier_run = UnfinishedRun {
        run: run.clone(),
        brief: "cp-2 is cordoned".to_owned(),
        description: "stopped at drain, in eu-west-prod-1, by ann@desk".to_owned(),
        left: leftovers.iter().map(|(description, _)| (*description).to_owned()).collect(),
        now: Vec::new(),
        at: ago(1_900),
        context: "eu-west-prod-1".to_owned(),
        holder: "ann@desk".to_owned(),
        request: Request::new(Kind::Reboot, vec!["cp-2".into()]),
        reboot_requested: false,
        undo: vec!["uncordon cp-2, if this run cordoned it (kubectl uncordon cp-2)".to_owned()],
        handed_over: false,
        obstacle: None,
        changed_settings: Vec::new(),
        reviews: None,
    };
    send(&mut model, Msg::Unfinished(vec![earlier_run]));

    let now = leftovers.map(|(description, now)| LeftoverChange { what: description.to_owned(), now });
    send(&mut model, Msg::LeftoversChecked(run, now.to_vec()));
    model
}
