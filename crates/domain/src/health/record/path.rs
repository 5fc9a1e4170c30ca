//! The health of a path through the pod network.

use super::{Health, Trend};
use crate::cluster::pod_network::{Connection, Reach};

impl Health for Connection {
    fn trend_since(&self, before: &Self) -> Trend {
        use Reach::{Accepted, Refused, Unreachable};

        match (before.reach, self.reach) {
            (Unreachable, Unreachable) => Trend::NoWorse { earlier_fault: Some("is unreachable".to_owned()) },
            (Accepted | Refused, Unreachable) => Trend::Worse("is unreachable".to_owned()),
            // With another port, a release has replaced the listener.
            (Accepted, Refused) if self.port == before.port => Trend::Worse("is refused".to_owned()),
            (Accepted | Refused | Unreachable, Accepted | Refused) => Trend::HEALTHY,
        }
    }
}
