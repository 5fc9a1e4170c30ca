//! Cases in which a user stops a run in order to change something, and then repeats or resumes it.

use crate::case::{Case, Cluster, Fault, Invocation, Meanwhile, Mess, ScheduledFault, Trigger, User};
use crate::harness::dice::Dice;
use crate::harness::world::World;
use pitstop::sim::Action;
use pitstop_testkit::history::Fact;
use std::time::Duration;
use tokio::time::sleep;

/// Every seed that is a multiple of this also selects one of these cases.
pub const STRIDE: u64 = 3;

const ROLL: &str = "roll worker-1 worker-2 --no-canary --node-interval 20s";

pub fn generate(seed: u64) -> Case {
    use Meanwhile::{AddCheck, AddFlag, AddNode, EditCommand, NewAddress, Reboot, Replace, Uncordon};

    let mut dice = Dice::new(seed);
    let mut cluster = Cluster { control_planes: 1, workers: 3, ..Cluster::default() };
    let mut changes = vec![Uncordon, Uncordon, Reboot, Replace, AddCheck, AddCheck, AddFlag, NewAddress];
    let command = match seed / STRIDE % 6 {
        0 | 1 => {
            cluster.mess = Some(Mess::SlowApplication);
            changes.extend([Uncordon; 6]);
            dice.pick(&["drain worker-1 --wait", "drain worker-1 worker-2"]).to_owned()
        }
        2 | 3 => {
            cluster.mess = dice.pick(&[None, Some(Mess::SlowApplication)]);
            cluster.shutdown_seconds = dice.pick(&[0, 60]);
            cluster.hooks = dice.chance(25);
            changes.extend(cluster.hooks.then_some(EditCommand));
            let node = dice.pick(&["worker-1", "worker-1", "cp-2"]);
            if node == "cp-2" {
                cluster.control_planes = 3;
                changes.retain(|change| *change != Replace);
            }
            format!("reboot {node}")
        }
        4 => {
            cluster.workers = 4;
            changes.push(AddNode);
            format!("{ROLL}{}", dice.pick(&["", " --action drain-only"]))
        }
        _ => {
            cluster.programs = true;
            changes.extend([EditCommand; 8]);
            format!("{ROLL} --action command:service")
        }
    };

    let fault = dice.pick(&[Fault::Interrupt, Fault::Interrupt, Fault::Kill]);
    let stop = ScheduledFault { at: Trigger::Anywhere, after_ms: 0, fault };
    let first = Invocation { faults: vec![stop], ..Invocation::new(&command, User::First) };
    let second = Invocation {
        meanwhile: Some(dice.pick(&changes)),
        wait_seconds: dice.pick(&[1, 20]),
        ..Invocation::new(dice.pick(&["repeat", "repeat", "repeat", "resume"]), User::First)
    };
    Case { seed, violates: None, resumes: false, cluster, processes: vec![first, second] }
}

/// Makes the change. `command` is the one that was stopped.
pub async fn apply(world: &World, change: Meanwhile, command: &str) {
    world.note(format!("meanwhile: {change:?}"));
    world.reached.lock().insert(format!("meanwhile {change:?}"));
    world.history.add(Fact::Undisturbed(false));
    *world.meanwhile.lock() = Some(change);

    let node = command.split(' ').nth(1).expect("a node");
    let machine = world.sim.machine(node).expect("a machine");
    match change {
        Meanwhile::Uncordon => {
            world.set_cordon(node, false).await;
            world.scale_up();
            sleep(Duration::from_secs(20)).await;
        }
        Meanwhile::Reboot => {
            machine.reboot();
            sleep(Duration::from_mins(3)).await;
        }
        Meanwhile::Replace => {
            machine.replace();
            world.sim.act(Action::DeleteNode { node: node.to_owned() }).await;
            sleep(Duration::from_mins(3)).await;
        }
        Meanwhile::AddCheck => world.history.add(Fact::FailingCheckAdded),
        // These change the next process, and not the cluster.
        Meanwhile::EditCommand | Meanwhile::AddFlag | Meanwhile::AddNode | Meanwhile::NewAddress => {}
    }
}

impl Meanwhile {
    /// Returns `command` as the user repeats it.
    pub fn amend(self, command: &str) -> String {
        match self {
            Self::AddFlag => format!("{command} --force"),
            Self::AddNode => format!("{command} worker-3"),
            _ => command.to_owned(),
        }
    }

    /// Returns whether the repeated command requests other work than the first one.
    pub fn changes_request(self) -> bool {
        matches!(self, Self::EditCommand | Self::AddCheck | Self::AddFlag | Self::AddNode)
    }
}
