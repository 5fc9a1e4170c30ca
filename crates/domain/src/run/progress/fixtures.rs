//! Builds the views of runs for tests, by applying events as the engine would emit them.

use super::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::OpId;
use crate::base::time::Stamp;
use crate::run::kinds::Kind;
use crate::run::plan::{Plan, Step, StepKind};
use crate::run::roll::{ExcludedNode, Roll, RollGroup, RollNode, RollOptions};

fn event(at: i64, change: RunChange) -> RunEvent {
    RunEvent { op: OpId(1), run: "r".into(), at: Stamp(at), change }
}

fn view_of(plan: Plan) -> RunView {
    RunView::from_first_event(&event(0, RunChange::Planned { plan })).unwrap()
}

/// Returns a run on `w1` that has not started any of its steps.
pub(crate) fn run(kind: Kind, steps: &[StepKind]) -> RunView {
    let steps = steps.iter().map(|step| Step::for_node(*step, &"w1".into(), "", "")).collect();
    view_of(Plan::new(kind, vec!["w1".into()], steps))
}

/// Returns a roll with one step for each node, followed by `Unlock`.
pub(crate) fn roll(
    options: RollOptions,
    nodes: &[(&str, RollGroup)],
    left_alone: Vec<ExcludedNode>,
) -> RunView {
    let nodes: Vec<RollNode> = nodes
        .iter()
        .map(|(node, group)| RollNode { node: (*node).into(), group: *group, zone: None })
        .collect();
    let mut steps: Vec<Step> =
        nodes.iter().map(|it| Step::for_node(StepKind::NodeRun, &it.node, "", "")).collect();
    steps.push(Step::new(StepKind::Unlock, "", ""));
    let plan = Plan::new(Kind::Roll, nodes.iter().map(|it| it.node.clone()).collect(), steps);
    view_of(Plan { roll: Some(Box::new(Roll { options, nodes, left_alone, place: None })), ..plan })
}

pub(crate) fn done() -> Outcome {
    Outcome::Done("done".to_owned())
}

pub(crate) fn warned() -> Outcome {
    Outcome::Warned("look".to_owned())
}

pub(crate) fn failed(kind: FailureKind) -> Outcome {
    Outcome::Failed(Failure::new(kind, "broken"))
}

impl RunView {
    pub(crate) fn with(self, change: RunChange) -> Self {
        self.with_at(0, change)
    }

    pub(crate) fn with_at(mut self, at: i64, change: RunChange) -> Self {
        self.apply(&event(at, change));
        self
    }

    /// Runs a step, which starts and ends at the time `at`.
    pub(crate) fn ran_at(self, at: i64, step: usize, outcome: Outcome) -> Self {
        self.with_at(at, RunChange::StepStarted { step, attempt: 1 })
            .with_at(at, RunChange::NodeRunStarted { step, run: "child".into() })
            .with_at(at, RunChange::StepEnded { step, outcome, took_ms: 0, caveat: None })
    }

    pub(crate) fn ran(self, step: usize, outcome: Outcome) -> Self {
        self.ran_at(0, step, outcome)
    }

    pub(crate) fn in_state(self, state: RunState) -> Self {
        self.with(RunChange::State { state, automatic: false })
    }

    pub(crate) fn decided(self, command: RunCommand) -> Self {
        self.with(RunChange::Decided { step: 0, command, by: "ann".to_owned() })
    }

    pub(crate) fn finished(self, state: RunState) -> Self {
        self.with(RunChange::Finished {
            state,
            left: Vec::new(),
            open: Vec::new(),
            goal: None,
            outages: None,
        })
    }
}
