//! What plays a case: its processes, their front ends and their world.

pub(super) mod console;
pub(super) mod dice;
pub(super) mod front_end;
pub(super) mod job;
pub(super) mod network;
pub(super) mod play;
pub(super) mod process;
pub(super) mod programs;
pub(super) mod shrink;
pub(super) mod world;
