//! `pitstop rehearse`: simulates a run on a copy of the cluster, in virtual time.
//!
//! The copy lives in memory. The engine, plan and flags are those of a real run, but the hosts, etcd and API server are
//! simulated, so nothing external can be reached.

mod play;
mod stage;
mod text;
mod watch;

use crate::app::RunFlags;
use crate::backend::clock;
use crate::cli::{Action, Output};
use crate::domain::lock::LockChoice;
use crate::domain::plan::Kind;
use crate::domain::rehearsal::{Played, Rehearsal};
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::clean;
use crate::engine::{Settings, rehearsals};
use crate::headless::{Exit, json, line, notice};
use crate::sim::Scenario;
use parking_lot::Mutex;
use stage::RehearsalCluster;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

const STACK: usize = 32 << 20;

/// The inputs of a simulation.
#[derive(Clone)]
pub struct Piece {
    pub scenario: Scenario,
    pub wanted: RunFlags,
    pub settings: Settings,
    /// The number of times to simulate the run.
    pub times: usize,
    /// The scratch directory.
    pub dir: PathBuf,
    /// The state directory in which to save the result for the real run, or `None` to discard it.
    pub keep_in: Option<PathBuf>,
    /// Notes about configured behavior that is not simulated.
    pub unplayed: Vec<String>,
}

/// The node names and the result of one trial.
type NodesPlayed = (Vec<String>, Played);

fn local(error: impl std::fmt::Display) -> Report {
    Report::new(FailureKind::Local, format!("the rehearsal cannot be played: {error}"))
}

/// Returns the run kind for `action`, or fails if it cannot be simulated.
pub fn may_play(action: Action) -> Result<Kind, Report> {
    let kind = match action {
        Action::Restore => None,
        action => Some(Kind::try_from(action)?),
    };
    kind.filter(|kind| kind.rules().can_be_rehearsed).ok_or_else(|| {
        Report::new(FailureKind::Local, "this cannot be rehearsed")
            .hint("drain, reboot, roll, cordon and uncordon can")
    })
}

/// Runs the simulation and prints the result. Returns `Exit::Findings` if the run would need intervention or a pod was
/// unschedulable.
pub async fn rehearse(piece: Piece, output: Output) -> Result<Exit, Report> {
    // Initialize the wall clock before virtual time starts to advance.
    clock::now();
    let (dir, keep_in) = (piece.dir.clone(), piece.keep_in.clone());
    let played = tokio::task::spawn_blocking(move || play_all(&piece));
    let rehearsal = tokio::select! {
        played = played => played.map_err(local)??,
        _ = tokio::signal::ctrl_c() => {
            // Discard the partial results.
            let _ = std::fs::remove_dir_all(dir);
            return Ok(Exit::Interrupted);
        }
    };
    if let Some(state_dir) = &keep_in
        && let Err(error) = rehearsals::keep(state_dir, &rehearsal)
    {
        notice(&format!("the rehearsal is not kept for the real run: {error}"));
    }
    match output {
        Output::Json => json(&rehearsal)?,
        Output::Text => text::lines(&rehearsal).iter().try_for_each(|text| line(text))?,
    }
    Ok(if rehearsal.play.is_smooth() { Exit::Done } else { Exit::Findings })
}

/// Runs all trials on parallel threads and summarizes them.
pub fn play_all(piece: &Piece) -> Result<Rehearsal, Report> {
    let next = AtomicUsize::new(0);
    let plays: Mutex<Vec<Result<NodesPlayed, Report>>> = Mutex::default();
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(piece.times);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let work = || {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= piece.times {
                        return;
                    }
                    let played = play_one(piece, number);
                    plays.lock().push(played);
                }
            };
            std::thread::Builder::new().stack_size(STACK).spawn_scoped(scope, work)?;
        }
        Ok(())
    })
    .map_err(|error: std::io::Error| local(error))?;
    let _ = std::fs::remove_dir(&piece.dir);
    let plays = plays.into_inner();
    let plays: Vec<NodesPlayed> = plays.into_iter().collect::<Result<_, _>>()?;
    sum_up(piece, plays)
}

/// Runs one trial on a runtime with a paused, auto-advancing clock.
///
/// Trial 0 uses the captured timings, and the others vary the pod timings.
fn play_one(piece: &Piece, number: usize) -> Result<NodesPlayed, Report> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let mut scenario = piece.scenario.clone();
    scenario.luck = u64::try_from(number).ok().filter(|number| *number > 0);
    let dir: &Path = &piece.dir.join(number.to_string());
    runtime.map_err(local)?.block_on(async {
        let stage = RehearsalCluster::new(scenario, &piece.settings, dir)?;
        let request = piece.wanted.request(&stage.backends, LockChoice::Take).await?;
        let nodes = request.nodes.iter().map(ToString::to_string).collect();
        Ok((nodes, play::play(&stage, &request).await?))
    })
}

/// Summarizes the trials as the median one, plus the 90th percentile duration and the blocks seen only in other trials.
fn sum_up(piece: &Piece, mut plays: Vec<NodesPlayed>) -> Result<Rehearsal, Report> {
    plays.sort_by_key(|(_, play)| play.took);
    let times = plays.len();
    let slow = plays.get((times * 9).div_ceil(10).saturating_sub(1)).map(|(_, play)| play.took);
    let middle = (times / 2).min(times.saturating_sub(1));
    let (nodes, play) = plays.get(middle).cloned().ok_or_else(|| local("it was not played"))?;
    let mut also: Vec<crate::domain::rehearsal::RehearsedBlock> = Vec::new();
    for block in plays.iter().flat_map(|(_, play)| &play.blocks) {
        let is_same = |other: &crate::domain::rehearsal::RehearsedBlock| {
            other.node == block.node && other.budget == block.budget
        };
        if play.blocks.iter().any(is_same) {
            continue;
        }
        match also.iter_mut().find(|other| is_same(other)) {
            Some(known) if known.lasted < block.lasted => *known = block.clone(),
            Some(_) => {}
            None => also.push(block.clone()),
        }
    }
    let header = piece.scenario.captured.as_ref().map(|capture| capture.header.clone()).unwrap_or_default();
    let unread = header.unknown.iter().map(|one| clean(&format!("{}: {}", one.what, one.why)));
    Ok(Rehearsal {
        context: piece.settings.context.clone(),
        taken: clean(&header.taken),
        kind: may_play(piece.wanted.target.kind)?,
        action: piece.wanted.roll.action.clone(),
        nodes: nodes.iter().map(|name| name.as_str().into()).collect(),
        times,
        median: play.took,
        slow: slow.unwrap_or(play.took),
        play,
        also,
        unknown: unread.chain(piece.unplayed.iter().cloned()).collect(),
    })
}
