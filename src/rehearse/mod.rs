//! `pitstop rehearse`: a run is played on a copy of the cluster, in a time that goes as fast as there is nothing to do.
//!
//! The copy lives in memory. The engine, the plan and the flags are those of the real run; hosts, etcd and the API are
//! the copy's, so that nothing outside can be reached.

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

#[derive(Clone)]
pub struct Piece {
    pub scenario: Scenario,
    pub wanted: RunFlags,
    pub settings: Settings,
    pub times: usize,
    pub dir: PathBuf,
    /// The state directory in which it is kept for the real run; `None` = it is not.
    pub keep_in: Option<PathBuf>,
    pub unplayed: Vec<String>,
}

/// The nodes, by name, and how it went.
type NodesPlayed = (Vec<String>, Played);

fn local(error: impl std::fmt::Display) -> Report {
    Report::new(FailureKind::Local, format!("the rehearsal cannot be played: {error}"))
}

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

/// Plays it and tells about it. 2 = somebody would have been needed, or a pod found no place.
pub async fn rehearse(piece: Piece, output: Output) -> Result<Exit, Report> {
    // the wall clock has to be known before time is let run ahead
    clock::now();
    let (dir, keep_in) = (piece.dir.clone(), piece.keep_in.clone());
    let played = tokio::task::spawn_blocking(move || play_all(&piece));
    let rehearsal = tokio::select! {
        played = played => played.map_err(local)??,
        _ = tokio::signal::ctrl_c() => {
            // what was begun is of no use to anybody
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

/// One play, on a runtime whose clock jumps to the next thing that happens. The first one is as the copy says; in the others
/// pods take longer or shorter.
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
