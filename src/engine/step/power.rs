//! Powers a machine off or power-cycles it through its BMC.

use crate::backend::clock::now;
use crate::backend::power::Bmc;
use crate::domain::change::Change;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::power::{NextBoot, PowerState};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::{brief, clock};
use crate::engine::job::{Job, StepEnding};
use crate::engine::service::ServiceOptions;
use std::time::Duration;

/// Plans the power step, optionally setting the next boot device.
pub(in crate::engine) fn plan(node: &NodeName, kind: Kind, next: Option<NextBoot>, is_locked: bool) -> Step {
    let step = plain(node, kind, is_locked);
    let Some(next) = next.map(NextBoot::word) else { return step };
    Step {
        what: format!("{}; its next boot is from {next}", step.what),
        command: format!("{} bootdev {next}; {}", chassis_command(node), step.command),
        ..step
    }
}

fn chassis_command(node: &NodeName) -> String {
    format!("ipmitool -I lanplus -H BMC-OF-{node} -U USER -E chassis")
}

fn plain(node: &NodeName, kind: Kind, is_locked: bool) -> Step {
    let lock = "whether somebody else works on the node: the maintenance lock is not taken".to_owned();
    let lock = (!is_locked).then_some(lock);
    if kind == Kind::PowerOff {
        return Step {
            timeout: Duration::from_mins(3),
            undo: Some(format!("{} switches it on again", crate::cmd!("pitstop run power-cycle {}", node))),
            unchecked: lock.into_iter().collect(),
            ..Step::on(
                StepKind::Power,
                node,
                format!("switch the machine of {node} off, immediately and without a shutdown; it stays off"),
                format!("{} power off", chassis_command(node)),
            )
        };
    }
    let boots = "whether the node boots: its boot id tells, in the reboot run that waits for it";
    Step {
        timeout: Duration::from_mins(4),
        undo: Some("cannot be undone".to_owned()),
        unchecked: lock.into_iter().chain([boots.to_owned()]).collect(),
        ..Step::on(
            StepKind::Power,
            node,
            format!("switch the machine of {node} off and on, immediately and without a shutdown"),
            format!("{} power cycle", chassis_command(node)),
        )
    }
}

/// How long the power may take to come back on after a cycle.
const ON_AGAIN: Duration = Duration::from_secs(90);

fn bmc(job: &Job) -> Result<&Bmc, Report> {
    configured_bmc(&job.backends().settings.service, job.node()?)
}

/// Returns the management controller of `node`, or an error that names the missing configuration.
pub(in crate::engine) fn configured_bmc<'a>(
    service: &'a ServiceOptions,
    node: &NodeName,
) -> Result<&'a Bmc, Report> {
    service.bmc.get(node).ok_or_else(|| {
        Report::new(FailureKind::Local, format!("no management controller (BMC) is configured for {node}"))
            .hint(format!("see [cluster.X.bmc.{node}] in the configuration"))
    })
}

/// Powers the machine off or cycles it, depending on the kind of run.
pub(super) async fn cut(job: &Job) -> StepEnding {
    if job.shared.plan.kind == Kind::PowerOff { off(job).await } else { cycle(job).await }
}

async fn off(job: &Job) -> StepEnding {
    let (node, bmc) = (job.node()?, bmc(job)?);
    job.say("asking the management controller");
    let change = Change::PowerOff(node.clone());
    let go = job.begin_irreversible(&change, |_| {});
    let answer = bmc.off(node, job.permit(), job.shared.plan.next_boot, go).await;
    job.answered(&change, &answer);
    let next = job
        .shared
        .plan
        .next_boot
        .map(|next| format!("; it boots from {} next", next.word()))
        .unwrap_or_default();
    Ok(Outcome::Done(match answer? {
        PowerState::Off => format!("the machine of {node} was off already{next}"),
        before => format!("the power was {before}, and is off{next}"),
    }))
}

async fn cycle(job: &Job) -> StepEnding {
    let (node, bmc) = (job.node()?, bmc(job)?);
    job.say("asking the management controller");
    let change = Change::PowerCycle(node.clone());
    let go = job.begin_irreversible(&change, |_| {});
    let answer = bmc.cycle(node, job.permit(), job.shared.plan.next_boot, go).await;
    job.answered(&change, &answer);
    let before = answer?;
    let began = now();
    let deadline = began.plus(ON_AGAIN);
    loop {
        let state = bmc.status(node).await;
        let text = match &state {
            Ok(PowerState::On) => break,
            Ok(state) => format!("the power is {state}, {}", clock(now().since(began))),
            Err(error) => format!("the power is unknown: {error}"),
        };
        if now() >= deadline {
            let words = format!("the power of {node} was cycled, and is not on after {}", brief(ON_AGAIN));
            return Err(Report::new(FailureKind::Timeout, words).because(text));
        }
        job.progress(crate::domain::run::Progress { text, deadline: Some(deadline), ..Default::default() });
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
    Ok(Outcome::Done(format!(
        "the power was {before}, was cycled, and is on; whether {node} booted, only its boot id tells"
    )))
}

/// Queries the BMC and describes the power state. Returns `None` if the node has no BMC configured.
pub(super) async fn words(job: &Job) -> Option<String> {
    let node = job.node().ok()?;
    let bmc = job.backends().settings.service.bmc.get(node)?;
    Some(match bmc.status(node).await {
        Ok(state) => format!("its management controller says: power {state}"),
        Err(error) => format!("its management controller was asked for the power: {}", error.report().line()),
    })
}
