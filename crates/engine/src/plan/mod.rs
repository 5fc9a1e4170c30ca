//! Builds, prepares and estimates plans, and verifies those of stored runs. The steps of each kind of run are
//! listed in `kinds`.

pub(crate) mod added_safeguards;
pub mod brakes;
pub mod estimate;
pub mod history;
pub mod id;
pub mod kinds;
pub(crate) mod node_cost;
pub mod prepare;
pub(crate) mod rebuild;
pub mod repeat;
pub mod restore;
pub mod roll_forecast;
pub mod safeguards;
pub mod select;
