//! `pitstop move`: guides a migration to another cluster.
//!
//! [`run`](super::run) executes it.

use crate::backend::clock::now;
use crate::cli::flag_groups::Group;
use crate::cli::{KindFlags, RunTarget};
use crate::domain::{Failure, FailureKind, Kind, Request};

/// The flags that the command takes.
pub(crate) const FLAGS: &[Group] = &[&["keep-old"]];

pub(super) fn move_request(
    target: &RunTarget,
    flags: &KindFlags,
    is_confirmed: bool,
) -> Result<Request, Failure> {
    let invalid = |message: &str| {
        Failure::new(FailureKind::Local, message).with_hint(crate::cmd!("pitstop move CONTEXT"))
    };
    match target.nodes.as_slice() {
        _ if is_confirmed => Err(invalid("each step of a migration is manual; remove --yes")),
        [to] => Ok(Request {
            to: Some(to.clone()),
            keep_until: Some(now().plus(flags.keep_old)),
            ..Request::new(Kind::Move, Vec::new())
        }),
        _ => Err(invalid("move requires the context of the new cluster")),
    }
}
