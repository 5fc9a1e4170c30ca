//! Creates permits for tests.

use pitstop::domain::base::ids::NodeName;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::run::kinds::Kind;

/// Returns a permit for a run on `nodes`, as `--yes` would grant it.
pub fn permit(kind: Kind, nodes: &[&str]) -> Permit {
    let request = Request::new(kind, nodes.iter().map(|name| NodeName::from(*name)).collect());
    let guard_input = GuardInput::default();
    grant(&Policy::default(), &request, guard_input, Confirmation::Flag { context: None }).expect("granted")
}
