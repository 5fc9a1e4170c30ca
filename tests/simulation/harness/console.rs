//! The real console as a front end. Its user reads the model, presses keys, and takes anything from a second
//! to minutes.

use crate::case::Mess;
use crate::harness::dice::Dice;
use crate::harness::process::Process;
use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers};
use futures::{FutureExt as _, StreamExt as _};
use pitstop::backend::clock::now;
use pitstop::backend::notifier::Notifier;
use pitstop::console::dialogs::Dialog;
use pitstop::console::model::Setup;
use pitstop::console::status::alarm::top_problem;
use pitstop::console::status::phase::{NodePhase, node_phase, planned_outage, source_state};
use pitstop::console::update::update;
use pitstop::console::{Key, Model, Msg, panes, view};
use pitstop::domain::cluster::feed::SourceState;
use pitstop::domain::{ConfirmLevel, Kind, RunState, RunView, Source, TableKind};
use pitstop::engine::Backends;
use pitstop::engine::journal::History;
use pitstop::output::embedding::Embedder as _;
use pitstop::tui::app::run_event_loop;
use pitstop::tui::control::{FrameBoundary, TerminalControl};
use pitstop::tui::{ConsoleOptions, unfinished_run};
use pitstop_testkit::facts::has_journaled;
use pitstop_testkit::history::{Fact, Screen};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::{Buffer, Cell};
use ratatui::layout::Rect;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

const SCREEN: Rect = Rect::new(0, 0, 80, 24);
const ESCAPE: &str = "\x1b";
/// When the user gives up if no run has started, and if one has.
const TIME_TO_START: Duration = Duration::from_mins(2);
const TIME_TO_END: Duration = Duration::from_mins(15);

/// Returns whether the console can start this command. It rolls with its default pauses, whatever the command
/// specifies.
pub fn can_start(command: &str) -> bool {
    let has_no_key = [
        "--action",
        "--if-needed",
        "--keep-going",
        "--max-unavailable",
        "--no-drain",
        "--wait-for-pods",
        "--adopt-lock",
    ];
    matches!(command.split(' ').next(), Some("reboot" | "drain" | "roll" | "resume" | "abort"))
        && !has_no_key.iter().any(|flag| command.contains(flag))
}

/// Opens a console, and returns when its user has closed the terminal.
pub async fn operate(process: &Arc<Process>, backends: Backends, dice: Dice) {
    let setup = Setup {
        policy: crate::harness::front_end::policy(),
        holder: backends.settings.holder.clone(),
        confirms_actions: true,
        ..Setup::default()
    };

    let model = Model::new(setup.clone(), (SCREEN.width, SCREEN.height), now());
    let options = ConsoleOptions {
        setup,
        connect: Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed()),
        unfinished: History::open(&process.state_dir).unsettled().iter().map(unfinished_run).collect(),
        notifier: Notifier::default(),
        kubeconfig: None,
        config: None,
        demo: None,
        state_dir: process.state_dir.clone(),
    };

    let (keys, input) = mpsc::channel(256);
    let input = ReceiverStream::new(input).take_until(process.terminate.clone().cancelled_owned());
    let opened = Instant::now();
    let user = Operator {
        process: process.clone(),
        keys,
        dice,
        opened,
        next_key: opened,
        next_look: opened + Duration::from_secs(20),
    };

    let mut terminal = Terminal::new(TestBackend::new(SCREEN.width, SCREEN.height)).expect("a terminal");
    Box::pin(run_event_loop(&mut terminal, model, input, options, user)).await.expect("a console");
}

pub fn type_text(keys: &mpsc::Sender<io::Result<Event>>, text: &str) {
    for character in text.chars() {
        let code = match character {
            '\n' => KeyCode::Enter,
            '\x1b' => KeyCode::Esc,
            other => KeyCode::Char(other),
        };
        drop(keys.try_send(Ok(Event::Key(KeyEvent::new(code, KeyModifiers::NONE)))));
    }
}

/// Returns the run of the process's command, as opposed to its remedies.
fn own_run(model: &Model) -> Option<&RunView> {
    model.runs.iter().find(|run| run.kind != Kind::Resolve)
}

struct Operator {
    process: Arc<Process>,
    keys: mpsc::Sender<io::Result<Event>>,
    dice: Dice,
    opened: Instant,
    next_key: Instant,
    next_look: Instant,
}

impl Operator {
    fn act(&mut self, model: &Model) {
        let run = own_run(model);
        let patience = if run.is_some() { TIME_TO_END } else { TIME_TO_START };
        let is_over = run.is_some() && model.runs.iter().all(|run| run.ended.is_some());
        if is_over || self.opened.elapsed() > patience {
            return self.process.terminate.cancel();
        }

        if Instant::now() >= self.next_look {
            self.next_look = Instant::now() + Duration::from_secs(5);
            self.record_health(model);
        }
        if Instant::now() < self.next_key {
            return;
        }

        let is_at_prompt = matches!(model.dialog(), Some(Dialog::Step(_)));
        if is_at_prompt && self.dice.chance(25) {
            self.next_key = Instant::now() + Duration::from_secs(self.dice.pick(&[3, 6, 10, 25, 130]));
            return;
        }

        self.next_key = Instant::now() + Duration::from_secs(2);
        self.record_screen(model);

        let text = match (self.keys_for_remedy(model), run) {
            (Some(text), _) => text,
            (None, Some(run)) => self.keys_for_run(model, run),
            (None, None) => self.keys_to_start(model),
        };
        if !text.is_empty() {
            self.process.print(&format!("types {text:?}"));
        }

        type_text(&self.keys, &text);
    }

    fn keys_to_start(&self, model: &Model) -> String {
        if let Some(Dialog::Confirm(confirm)) = model.dialog() {
            let accepted = confirm.request.accept.keys().map(|finding| format!("accepted {finding}"));
            self.process.world.reached.lock().extend(accepted);
        }

        let words: Vec<&str> = self.process.invocation.command.split(' ').collect();
        match (model.dialog(), words[0]) {
            _ if !model.starting.is_empty() || !model.known.cluster.was_listed(TableKind::Pods) => {
                String::new()
            }
            (Some(Dialog::Confirm(confirm)), _) => match &confirm.level {
                _ if confirm.missing_options_hint().is_some() => " ".to_owned(),
                ConfirmLevel::Key => "y".to_owned(),
                ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name) => name
                    .strip_prefix(confirm.prompt.typed.as_str())
                    .map_or(ESCAPE.to_owned(), |rest| format!("{rest}\n")),
            },
            (Some(_), _) => ESCAPE.to_owned(),
            // A drain and a remedy take no lock, so they are only on the page of unfinished runs.
            (None, "resume") if model.known.cluster.lock.is_none() => "5N".to_owned(),
            (None, "abort") if model.known.cluster.lock.is_none() => "5X".to_owned(),
            (None, "resume") => "lN".to_owned(),
            (None, "abort") => "lX".to_owned(),
            (None, "roll") => {
                let mut text = "1".to_owned();
                for (row, node) in panes::node_keys(model).iter().enumerate() {
                    if words.contains(&node.as_str()) != model.lists.nodes.marked.contains(node) {
                        text += &format!("g{} ", "j".repeat(row));
                    }
                }
                text + "R"
            }
            (None, verb) => format!(":{verb} {}\n", words[1]),
        }
    }

    /// Unblocks a drain that waits for a PDB, mostly as the console recommends.
    fn keys_for_remedy(&mut self, model: &Model) -> Option<String> {
        if self.process.world.spec.mess != Some(Mess::TightBudget) {
            return None;
        }
        let is_running = model.live_runs().any(|run| run.kind == Kind::Resolve) || !model.starting.is_empty();
        let is_blocked = model.stalled_drains.values().any(|stall| !stall.budgets.is_empty());
        let keys = match model.dialog() {
            Some(Dialog::Confirm(_)) => return Some(self.keys_to_start(model)),
            Some(Dialog::Remedies(_)) if is_running || !is_blocked => ESCAPE,
            Some(Dialog::Remedies(_)) => self.dice.pick(&["\n", "\n", "a", "3", "6", "6", "6"]),
            None if is_blocked && !is_running => "B",
            _ => return None,
        };
        Some(keys.to_owned())
    }

    fn keys_for_run(&mut self, model: &Model, run: &RunView) -> String {
        let remedy = model.open_run().filter(|open| open.kind == Kind::Resolve && open.ended.is_none());
        let state = remedy.unwrap_or(run).decision_target().0.state;
        let key = match (model.dialog(), state) {
            (Some(Dialog::Step(_)), _) if self.dice.chance(10) => {
                self.dice.pick(&["A", "A", "y", "K", "P", "X", ESCAPE])
            }
            // The user presses this key whether or not the dialog offers it.
            (Some(Dialog::Step(dialog)), _) => return dialog.key().to_string(),
            (Some(_), _) => ESCAPE,
            (None, RunState::Failed) => self.dice.pick(&["5T", "5T", "5X"]),
            (None, RunState::Waiting | RunState::Paused) => "5N",
            (None, _) if self.dice.chance(2) => self.dice.pick(&["5N", "5T", "5A", "5P", "5X"]),
            (None, _) => "",
        };
        key.to_owned()
    }

    /// Records the banner, the answer to `!`, and the outages that the console presents as expected.
    fn record_health(&self, model: &Model) {
        let mut copy = Model { dialogs: Vec::new(), cancelled_at: None, ..model.clone() };
        update(&mut copy, Msg::Key(Key::char('!'), model.now));
        let expected = model.known.cluster.nodes.keys().filter(|node| planned_outage(model, node).is_some());
        self.process.world.history.add(Fact::Screen(Screen {
            banner: top_problem(model).map(|problem| problem.text),
            is_all_clear: copy.dialogs.is_empty(),
            expected: expected.map(ToString::to_string).collect(),
            sees_etcd: matches!(source_state(model, Source::Etcd), SourceState::Live(_)),
        }));
    }

    /// Records what the console shows, for the invariants of the screen.
    fn record_screen(&self, model: &Model) {
        let world = &self.process.world;
        for row in model.known.cluster.nodes.values() {
            if matches!(node_phase(model, row), NodePhase::Rebooting(_))
                && !has_journaled(world.dir.path(), &format!("reboot {}", row.name))
            {
                world.history.add(Fact::ShownRebootingWithoutIntent { node: row.name.to_string() });
            }
        }

        let Some(Dialog::Step(_)) = model.dialog() else { return };
        let mut frame = Buffer::empty(SCREEN);
        view::draw(model, &mut frame, SCREEN);

        let text: String = frame.content().iter().map(Cell::symbol).collect();
        let Some((run, step)) = own_run(model).map(RunView::decision_target) else { return };
        let is_first_request = step.is_some_and(|step| !run.steps[step].request_sent);
        let sees_etcd = matches!(source_state(model, Source::Etcd), SourceState::Live(_));
        if text.contains("R reboot") && is_first_request && sees_etcd {
            world.reached.lock().insert("reboot prompt".to_owned());
            // The prompt of a roll is about its next node.
            let node = step.and_then(|step| run.steps[step].step.node.as_ref()).unwrap_or(&run.nodes[0]);
            world.history.add(Fact::OfferedReboot { node: node.to_string() });
        }
    }
}

impl TerminalControl for Operator {
    fn observe(&mut self, msg: &Msg, model: &Model) {
        match msg {
            Msg::Run(event) => self.process.observe(event),
            Msg::Tick(_) if !self.process.terminate.is_cancelled() => self.act(model),
            _ => {}
        }
    }

    fn shows_frames(&self) -> bool {
        false
    }

    fn copy(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn write_escapes(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn mark_frame(&mut self, _: FrameBoundary) -> io::Result<()> {
        Ok(())
    }
}
