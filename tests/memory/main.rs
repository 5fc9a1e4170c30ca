//! In-process integration tests of the engine and the console against the simulated cluster. Most use a
//! paused clock, which advances whenever all tasks are idle.

#![expect(clippy::expect_used, clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod animations;
mod api_server;
mod apps;
mod captured;
mod causes;
mod compared;
mod console;
mod contract;
mod defrag;
mod detach;
mod endpoints;
mod evidence;
mod faults;
mod final_check;
mod first_screen;
mod flags;
mod goal;
mod handover;
mod hazards;
mod hosts;
mod late_arrival;
mod node_return;
mod node_state;
mod operator_status;
mod outages;
mod overdue_lock;
mod owner_timing;
mod owners;
mod pod_network;
mod prepare;
mod probes;
mod rbac;
mod reconfigured;
mod recorder;
mod rehearsed;
mod relapse;
mod render;
mod repeated;
mod resolve;
mod resume;
mod roll;
mod rolling_update;
mod run_screen;
mod runner;
mod runs;
mod safe_work;
mod scenarios;
mod screens;
mod service;
mod stable_peers;
mod stop_reason;
mod timing;
mod window;
