//! The steps of runs that repair or leave a cluster.

pub(crate) mod defragment;
pub(crate) mod migration;
pub(crate) mod replace;
