//! Decides whether a pod starts a run, resumes one or has nothing to do.

use super::{Ending, Runner};
use crate::domain::guard::grant_for;
use crate::domain::{Confirmation, LockChoice, OpId, PermitPurpose};
use crate::engine::{Caller, Run, prepare, start, start_with_id};

impl Runner {
    /// Returns the run to follow, or how the pod ends without one.
    pub(super) async fn begin(&self) -> Result<Run, Ending> {
        self.start_run().await
    }

    async fn start_run(&self) -> Result<Run, Ending> {
        let Self { backends, policy, .. } = self;
        let request = self.flags.to_request(backends, LockChoice::Take).await?;
        let prepared = prepare(backends, policy, &request, &Caller::Unattended).await?;
        if let Some(refusal) = prepared.refusals.first() {
            return Err(refusal.clone().into());
        }
        let flag = Confirmation::Flag { context: Some(policy.context.clone()) };
        let permit =
            grant_for(PermitPurpose::Begin, policy, &prepared.request, prepared.guard_input(), flag)?;
        Ok(match self.job.run.clone() {
            Some(id) => start_with_id(backends.clone(), prepared.plan, permit, OpId(1), id, true),
            None => start(backends.clone(), prepared.plan, permit, OpId(1), true),
        })
    }
}
