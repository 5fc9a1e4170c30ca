//! pitstop: a terminal console for Kubernetes node maintenance.
//!
//! # The rooms
//!
//! ```text
//! backend   talks to the outside (Kubernetes, etcd, hosts, disks), reports in domain types
//! engine    carries out a plan: steps, gates, lock, journal, drain. No screen, no terminal
//! console   the terminal UI: a pure core (model, msg, update, keymap, dialog), view/, shell/
//! headless  the same plans as lines or JSON
//! cli, config, main   tie the rooms together
//! capture   a real cluster as a scenario of the simulated one
//! compare   two clusters side by side, from such copies
//! rehearse  a run played on such a copy, in virtual time
//!
//! crates/domain     what is true: rows and rules. Pure: no I/O, no clock, no async, no terminal
//! crates/rows       from the JSON of the Kubernetes API to the rows of domain; built for speed
//! crates/sim        the simulated cluster: Kubernetes API, etcd over gRPC, SSH hosts, scenarios
//! crates/etcd-api   etcd's messages; shared by backend and simulated cluster
//! ```
//!
//! `capture`, `compare` and `rehearse` are rooms and no crate: they drive engine and backend, and the commands that call them are in
//! this crate too. Between the two they would need engine and backend as crates of their own, with all that is private made public.
//!
//! # Who may import whom
//!
//! `domain` nothing of ours: it is a crate of its own. `rows` domain; `backend` both; `engine` domain and backend; the console's core domain only;
//! `console::view` core and domain; `console::shell` and `headless` engine, backend, domain; the simulated cluster nothing (an honest
//! peer does not share the arithmetic that it tests). `tests/architecture` holds the code to it.
//!
//! # How a key becomes an API call
//!
//! ```text
//! terminal input ─┐
//! tick, resize ───┤                 ┌───────────────────────────┐
//! watch deltas ───┼── Msg ────────▶ │ update(&mut Model, Msg)   │ ──▶ view(&Model, Frame)   when dirty, <= 60 fps
//! run events ─────┘                 └────────────┬──────────────┘
//!       ▲                                        ▼ Vec<Effect>  (one needs a Permit to change anything)
//!       └───── events with an OpId ◀── shell's executor ──▶ engine ──▶ backend
//! ```
//!
//! `R` on a node: the keymap names the command, [`domain::guard::demand`] says which level of the ladder it needs (or why it is
//! denied), a dialog asks, [`domain::guard::grant`] turns the typed name into a [`domain::guard::Permit`], and only with that
//! can the effect be made that starts the engine. Every change in a backend takes the permit again and holds itself against it.
//!
//! # How a command is printed
//!
//! Build it with [`cmd!`], never with `format!`: see [`domain::command`].
//!
//! # How a new kind of run is added
//!
//! 1. Its file in `crates/domain/src/kinds/`, and its row there: words, rights, confirmation, what it may change and what it heeds.
//! 2. Its steps in `engine/kinds/`. A step that is new is a [`domain::plan::StepKind`] and a file in `engine/step/`: `plan` says
//!    what it will do, the function beside it does it; `perform` names it.
//! 3. What it asks of the world is a [`domain::change::Change`]. An abort makes the inverses of those that the run has recorded.
//! 4. `console/keymap/bindings.rs` gives it a key, `console/palette.rs` a word.
//!
//! `pitstop run KIND`, journal, resume, undo, log, report and JSON need nothing.

pub mod app;
pub mod backend;
pub mod capture;
pub mod cli;
pub mod compare;
pub mod config;
pub mod connect;
pub mod console;
pub mod engine;
pub mod headless;
pub mod launch;
pub mod logging;

pub mod demo;
pub mod rehearse;
pub use pitstop_domain as domain;
pub use pitstop_domain::cmd;
pub use pitstop_etcd_api as proto;
pub use pitstop_sim as sim;

#[cfg(test)]
mod released_tests;
