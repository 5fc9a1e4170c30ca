//! Lets the remedies of a process weaken one PDB at a time.
//!
//! Several PDBs can protect one application, such as a database with one per rack, and nothing in the cluster
//! shows that.

use parking_lot::Mutex;
use pitstop_domain::BudgetKey;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The queues of a process, by context. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct RemedyQueues(Arc<Mutex<BTreeMap<String, Arc<Mutex<Queue>>>>>);

#[derive(Debug, Default)]
struct Queue {
    /// The PDB that is weakened, or whose pods are recovering from that.
    current: Option<BudgetKey>,
    /// The PDBs whose remedies have stopped before their recovery, in that order.
    unrecovered: Vec<BudgetKey>,
}

impl RemedyQueues {
    /// Issues the ticket of a run that starts now. Its user has seen how earlier remedies ended.
    pub(crate) fn ticket(&self, context: &str) -> RemedyTicket {
        let queue = Arc::clone(self.0.lock().entry(context.to_owned()).or_default());
        let acknowledged = queue.lock().unrecovered.len();
        RemedyTicket { queue, acknowledged, is_admitted: false }
    }
}

pub(crate) enum Admission {
    Granted,
    Behind(BudgetKey),
    /// Another remedy has stopped before its recovery. This is reported once, so that a retry proceeds.
    Unrecovered(BudgetKey),
}

/// One run's place in the queue.
pub(crate) struct RemedyTicket {
    queue: Arc<Mutex<Queue>>,
    acknowledged: usize,
    is_admitted: bool,
}

impl RemedyTicket {
    pub(crate) fn enter(&mut self, budget: &BudgetKey) -> Admission {
        if self.is_admitted {
            return Admission::Granted;
        }

        let mut queue = self.queue.lock();
        if let Some(current) = &queue.current {
            return Admission::Behind(current.clone());
        }
        let acknowledged = std::mem::replace(&mut self.acknowledged, queue.unrecovered.len());
        if let Some(other) = queue.unrecovered[acknowledged..].iter().find(|other| *other != budget) {
            return Admission::Unrecovered(other.clone());
        }

        queue.current = Some(budget.clone());
        self.is_admitted = true;
        Admission::Granted
    }

    /// Lets the next remedy start.
    pub(crate) fn leave_recovered(&mut self) {
        if std::mem::take(&mut self.is_admitted) {
            self.queue.lock().current = None;
        }
    }

    /// Stops the waiting remedies for a decision.
    pub(crate) fn leave_unrecovered(&mut self) {
        if std::mem::take(&mut self.is_admitted) {
            let mut queue = self.queue.lock();
            let current = queue.current.take();
            queue.unrecovered.extend(current);
        }
    }
}

impl Drop for RemedyTicket {
    fn drop(&mut self) {
        self.leave_unrecovered();
    }
}
