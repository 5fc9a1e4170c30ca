//! Compares the awaited custom resources once with what they stated before.

use super::list_members;
use crate::context::StepContext;
use crate::store::checkpoint::AwaitedOwner;
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::owner_status::{OwnerReport, OwnerStatus};
use pitstop_domain::health::record::{Reading, Trend, trend};
use pitstop_domain::{Failure, Gate, GateId, Offender, Verdict};

pub(super) struct Compared {
    pub status: OwnerStatus,
    pub trend: Trend,
}

impl Compared {
    /// Returns the ID that accepts this owner alone.
    fn id(&self) -> GateId {
        GateId::for_owner(&self.status.key.namespace, &self.status.key.name)
    }

    fn offender(&self) -> Option<Offender> {
        let (Trend::Worse(what) | Trend::Unknown(what)) = &self.trend else { return None };
        let key = &self.status.key;
        Some(Offender::new("Owner", &key.name, what).in_namespace(&key.namespace).hint(self.status.command()))
    }
}

/// Compares what an owner reports with what it stated before the drain.
pub(super) fn trend_of(owner: &AwaitedOwner, report: &OwnerReport) -> Trend {
    trend(&Reading::Known(owner.before.clone()), &report.reading())
}

pub(super) struct Round {
    /// The owners that the roll still waits for.
    pub awaited: Vec<Compared>,
    /// Those that the user has accepted by name.
    waived: Vec<Compared>,
    /// What all of the owners report.
    pub evidence: String,
}

impl Round {
    pub(super) async fn read(ctx: &StepContext, owners: &[AwaitedOwner]) -> Result<Self, Failure> {
        let mut compared = Vec::new();
        let mut evidence = Vec::new();
        for owner in owners {
            let fetch = || ctx.cluster().fetch_owner(&owner.key).boxed();
            let report = ctx.retry("reading a pod's owner", fetch).await?;

            // Work that has ended with its pod never recovers.
            if let Some(count) = owner.pods_before
                && list_members(ctx, owner).await?.len() < count
            {
                evidence.push(format!("{}, and has not replaced its pod", report.status));
                continue;
            }

            evidence.push(report.status.to_string());
            let trend = trend_of(owner, &report);
            if trend != Trend::Deleted {
                compared.push(Compared { status: report.status, trend });
            }
        }

        let is_waived = |owner: &Compared| ctx.shared.accepted.contains(&owner.id(), ctx.step.kind);
        let (waived, awaited) = compared.into_iter().partition(is_waived);
        Ok(Self { awaited, waived, evidence: join(evidence, "; ") })
    }

    pub(super) fn is_worse(&self) -> bool {
        self.awaited.iter().any(|owner| matches!(owner.trend, Trend::Worse(_)))
    }

    pub(super) fn gate(&self) -> Gate {
        let offenders: Vec<Offender> = self.awaited.iter().filter_map(Compared::offender).collect();
        if !offenders.is_empty() && !self.is_worse() {
            let causes = join(offenders.iter().map(Offender::describe), "; ");
            return GateId::OperatorHealth.gate(Verdict::Unknown, causes, now());
        }
        GateId::OperatorHealth.result(offenders, self.evidence.clone(), now())
    }

    /// Returns a failed check for each waived owner that would have held the roll.
    pub(super) fn waived_gates(&self) -> Vec<Gate> {
        self.waived
            .iter()
            .filter_map(|owner| Some(owner.id().failed(vec![owner.offender()?], now())))
            .collect()
    }
}
