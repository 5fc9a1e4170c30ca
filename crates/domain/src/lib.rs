//! The domain model of pitstop: cluster data and the rules that apply to it.
//!
//! This crate is pure, with no I/O, clock, async code or terminal access. Backends fill in its types, the
//! engine evaluates them and the console renders them. Backends sanitize all strings before storing them in
//! rows.
//!
//! Each top-level module is a layer, and imports only those that follow it in this list: [`run`],
//! [`observe`], [`remedy`], [`health`], [`forecast`], [`cluster`], [`base`].

#[macro_use]
mod macros;

pub mod base;
pub mod cluster;
pub mod forecast;
pub mod health;
pub mod observe;
pub mod remedy;
pub mod run;

// Short paths for the other crates. Code in this crate imports from the defining module.
pub use base::command::CommandTarget;
pub use base::failure::{Failure, FailureKind, LoginFailure};
pub use base::ids::{BudgetKey, Generation, NodeName, OpId, PodKey, RunId, Text};
pub use base::labels::Labels;
pub use base::log::{Level, LogLine, Origin};
pub use base::offender::{Offender, OffenderKind};
pub use base::shared::Shared;
pub use base::table::{Row, Table};
pub use base::time::Stamp;
pub use base::version::Version;
pub use cluster::actor::Actor;
pub use cluster::budget::{Amount, BudgetConstraint, BudgetRow, UnhealthyPolicy};
pub use cluster::etcd::{EtcdView, MemberHealth, MemberRow, MemberStatus};
pub use cluster::feed::{Delta, Liveness, Observation, Source, TableKind};
pub use cluster::host::power::NextBoot;
pub use cluster::host::{HostFacts, HostFinding, SshPrompt, UnknownHost};
pub use cluster::lock::{LeaseRow, LockChoice};
pub use cluster::node::{NodeRow, Readiness};
pub use cluster::operators::Operator;
pub use cluster::pod::{PodPhase, PodRow};
pub use cluster::scheduling::VolumeRow;
pub use cluster::state::{ClusterState, Pods};
pub use cluster::temporary_change::{BudgetSpec, TemporaryChange};
pub use forecast::drain::{DrainVerdict, Expectation, Forecast, Replacement};
pub use forecast::options::DrainOptions;
pub use forecast::pod_class::PodClass;
pub use forecast::wave::WebhookBackends;
pub use health::baseline::Baseline;
pub use health::checklist::ExpectedComponent;
pub use health::finding::Severity;
pub use health::gate::{Gate, GateId, Verdict};
pub use health::probe::{ProbeReading, ProbeSpec, ProbeTarget, ReportTrigger};
pub use health::upgrade::Upgrade;
pub use observe::watched_update::{NodeTracker, UpdateEnd, UpdatePace, UpdateStage, WatchedUpdate};
pub use remedy::{Analysis, Remedy, Resolution, Waiting};
pub use run::change::Change;
pub use run::config::Policy;
pub use run::guard::{ConfirmLevel, Confirmation, GuardInput, Permit, PermitPurpose, Request};
pub use run::kinds::{Kind, KindRules, LockUse, NodeScope};
pub use run::leftover::{LeftoverChange, LeftoverState};
pub use run::notice::Notice;
pub use run::plan::{Plan, Step, StepKind};
pub use run::policy::{Attendance, Mode};
pub use run::progress::{
    Caveat, Hold, HoldReason, Outcome, Progress, RunChange, RunCommand, RunEvent, RunState, RunView,
    SkipReason, StepState, StepView,
};
pub use run::rehearsal::Rehearsal;
pub use run::result::{Exit, RunResult};
pub use run::roll::{Brake, NodeRunView, Roll, RollAction, RollGroup, RollNode, RollOptions, RollView};
pub use run::undo::Leftover;
pub use run::window::WindowState;
