//! Lets other machines follow and control a run that a Job drives.
//!
//! The runner publishes its view and its latest events in a ConfigMap beside the lock, and takes commands
//! from the same object. A client [`connect`]s to receive ordinary run events, and [`send`]s commands.
//! Neither side trusts what it reads: the view is outside text, and a command is plain data that the driver
//! checks against its own state. Permits never leave their process.

pub(crate) mod command;
mod follower;
pub(crate) mod status;

pub use command::send;
pub use follower::{connect, find_run, reach};
pub use status::Status;
