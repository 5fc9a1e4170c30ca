//! Requests the surveys before and after an update, and keeps what they show.

use super::fault::{Fault, FaultKind, Link};
use super::survey::{Survey, SurveyRequest};
use crate::base::shared::Unstored;
use crate::base::time::Stamp;
use crate::cluster::node::load_balancer::BalancedService;
use crate::cluster::service::ServiceRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::health::record::ServiceKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A closing survey that hangs counts as failed. Listing the pods of a large cluster can take minutes.
const READ_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, Default)]
struct Taken {
    opened_at: Option<Stamp>,
    before: Survey,
    /// `None` until the Services have been read.
    serving: Option<BTreeMap<ServiceKey, Application>>,
    /// Since when the update has waited for nothing but its closing survey.
    closing_since: Option<Stamp>,
    is_closing_requested: bool,
    after: Option<Survey>,
    /// When and why the last closing survey was rejected.
    rejection: Option<(Stamp, String)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Surveys {
    /// The Services and owners that the result quotes.
    pub faults: Vec<Fault>,
    has_services: bool,
    has_owners: bool,
    #[serde(skip)]
    taken: Unstored<Taken>,
}

impl Surveys {
    /// The first drain can empty a Service at once, so the first survey does not wait for an update. It may be
    /// hours old when one has `begun`, and is then repeated.
    pub fn take_due(&mut self, begun: Option<Stamp>, now: Stamp) -> Option<SurveyRequest> {
        let taken = &mut *self.taken;
        if taken.closing_since.is_some() && !std::mem::replace(&mut taken.is_closing_requested, true) {
            return Some(SurveyRequest { at: now, is_closing: true });
        }
        if taken.opened_at.is_some() && taken.opened_at >= begun {
            return None;
        }
        taken.opened_at = Some(now);
        Some(SurveyRequest { at: now, is_closing: false })
    }

    pub fn apply(&mut self, survey: Survey, cluster: &ClusterState) {
        let taken = &mut *self.taken;
        if !survey.request.is_closing {
            if survey.services.is_some() {
                taken.serving.get_or_insert_default().extend(survey.serving(cluster));
            }
            let load_balancers = survey.load_balancers.clone().or(taken.before.load_balancers.take());
            let external_services =
                survey.external_services.clone().or(taken.before.external_services.take());
            if survey.daemon_sets.is_some() {
                taken.before = survey;
            }
            taken.before.load_balancers = load_balancers;
            taken.before.external_services = external_services;
        } else if taken.closing_since.is_some_and(|since| since <= survey.request.at) {
            taken.after = Some(survey);
        }
    }

    /// Returns whether the closing survey has been read, or has timed out.
    pub fn is_closed(&self, now: Stamp) -> bool {
        self.taken.after.is_some()
            || self.taken.closing_since.is_some_and(|since| now.since(since) >= READ_TIMEOUT)
    }

    /// Discards a closing survey that has not confirmed the watched nodes and pods. Returns whether it did.
    pub fn reject_doubtful(&mut self, now: Stamp) -> bool {
        let doubt = match &self.taken.after {
            Some(survey) => survey.doubt.clone(),
            None => self.is_closed(now).then(|| "listing the nodes and pods timed out".to_owned()),
        };
        let Some(doubt) = doubt else { return false };
        self.reopen();
        self.taken.rejection = Some((now, doubt));
        true
    }

    /// Returns when and why the last closing survey was rejected.
    pub fn rejection(&self) -> Option<&(Stamp, String)> {
        self.taken.rejection.as_ref()
    }

    /// Requests the closing survey. Once that is read, records its faults and returns `true`.
    pub fn close(&mut self, now: Stamp, cluster: &ClusterState) -> bool {
        self.taken.closing_since.get_or_insert(now);
        if !self.is_closed(now) {
            return false;
        }

        let Taken { after: Some(after), serving, .. } = &mut *self.taken else { return true };
        self.has_services = serving.is_some() && after.services.is_some();
        self.has_owners = after.has_all_owners;
        let earlier = serving.replace(after.serving(cluster)).unwrap_or_default();
        for service in after.emptied(&earlier, cluster) {
            let text = format!("Service {service} has lost all its ready endpoints");
            let next = crate::cmd!("kubectl -n {} describe service {}", service.namespace, service.name);
            self.faults
                .push(Fault { next: Some(next), ..Fault::new(FaultKind::Service, Link::Quoted, text) });
        }
        for owner in &after.faulty_owners {
            let fault = Fault::new(FaultKind::Owner, Link::Quoted, owner.to_string());
            self.faults.push(Fault { next: Some(owner.command()), ..fault });
        }
        true
    }

    /// Returns the Services of type `LoadBalancer` that the opening survey has found.
    pub fn load_balancers(&self) -> &[BalancedService] {
        self.taken.before.load_balancers.as_deref().unwrap_or_default()
    }

    pub fn external_services(&self) -> &[ServiceRow] {
        self.taken.before.external_services.as_deref().unwrap_or_default()
    }

    /// Returns the opening survey and the closing one.
    pub(super) fn both(&self) -> (&Survey, Option<&Survey>) {
        (&self.taken.before, self.taken.after.as_ref())
    }

    /// Returns what the result proves nothing about.
    pub fn not_compared(&self) -> Vec<&'static str> {
        let mut subjects = vec!["errors inside applications", "data replication", "node labels and capacity"];
        if !self.has_services {
            subjects.push("Services (not read)");
        }
        if !self.has_owners {
            subjects.push("operators' status (not read)");
        }
        subjects
    }

    /// Discards the closing survey of an update that continues, or of the previous one.
    pub fn reopen(&mut self) {
        let Taken { opened_at, before, serving, rejection, .. } = std::mem::take(&mut *self.taken);
        *self = Self {
            taken: Unstored(Taken { opened_at, before, serving, rejection, ..Taken::default() }),
            ..Self::default()
        };
    }
}
