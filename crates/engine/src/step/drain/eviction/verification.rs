//! Verifies during a drain that the applications that it has moved work on the roll's updated nodes.

use crate::context::StepContext;
use crate::step::checks::workload_recovery::relapse;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_domain::Failure;
use pitstop_domain::run::pod_holds::Verification;

pub(super) struct UpdatedNodes<'a> {
    ctx: &'a StepContext,
    is_verified: bool,
    check: Option<BoxFuture<'a, Result<(), Failure>>>,
}

impl<'a> UpdatedNodes<'a> {
    pub(super) fn new(ctx: &'a StepContext) -> Self {
        Self { ctx, is_verified: !relapse::needs_proof(ctx), check: None }
    }

    pub(super) fn verification(&self) -> Verification {
        if self.is_verified {
            Verification::Done
        } else {
            Verification::Pending(self.ctx.held_by.borrow().clone())
        }
    }

    /// Starts or continues the check if it `is_needed`, and otherwise abandons it.
    pub(super) fn verify_if(&mut self, is_needed: bool) {
        if !is_needed {
            self.check = None;
        } else if self.check.is_none() {
            self.check = Some(relapse::before_pinned_pods(self.ctx).boxed());
        }
    }

    /// Completes when the check has passed, or with the failure that ends the drain.
    pub(super) async fn verified(&mut self) -> Result<(), Failure> {
        let Some(check) = &mut self.check else { return std::future::pending().await };
        let result = check.await;
        self.check = None;
        self.is_verified = true;
        result
    }
}
