//! A test driver that sends keys to the console and reads its screen.

use crate::env::TestEnv;
use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers};
use futures::FutureExt;
use pitstop::backend::clock::now;
use pitstop::backend::notifier::Notifier;
use pitstop::console::model::{Model, Setup};
use pitstop::domain::run::notice::Cause;
use pitstop::tui::app::run_event_loop;
use pitstop::tui::control::{FrameBoundary, TerminalControl};
use pitstop::tui::demo::Demo;
use pitstop::tui::{ConnectBackends, ConsoleOptions};
use ratatui::Terminal;
use ratatui::backend::{Backend, ClearType, TestBackend, WindowSize};
use ratatui::buffer::{Buffer, Cell};
use ratatui::layout::{Position, Size};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

/// A little more than half of the longest time for which a dialog ignores its confirmation.
pub(crate) const ARMING_TIME: Duration = Duration::from_millis(450);

/// How much virtual time to wait for the screen to reach an expected state.
const WAIT_TIMEOUT: Duration = Duration::from_hours(1);

/// A handle to the input and output of a running console.
pub struct ConsoleDriver {
    /// The input channel, or `None` after `hang_up`.
    keys: Option<mpsc::Sender<io::Result<Event>>>,
    screen: watch::Receiver<String>,
    /// The last frame, with its styles.
    pub frame: Arc<Mutex<Buffer>>,
    /// The text copied to the clipboard, oldest first.
    pub copied: Arc<Mutex<Vec<String>>>,
    /// The escape sequences sent to the terminal outside of frames, such as titles and bells.
    pub escapes: Arc<Mutex<String>>,
}

impl ConsoleDriver {
    pub async fn send_event(&self, event: Event) {
        let keys = self.keys.as_ref().expect("the terminal is there");
        keys.send(Ok(event)).await.expect("the console listens");
    }

    pub async fn press(&self, code: KeyCode, modifiers: KeyModifiers) {
        self.send_event(Event::Key(KeyEvent::new(code, modifiers))).await;
    }

    pub async fn type_text(&mut self, text: &str) {
        for ch in text.chars() {
            self.press(KeyCode::Char(ch), KeyModifiers::NONE).await;
        }
    }

    /// Types `text` and presses Enter.
    pub async fn type_line(&mut self, text: &str) {
        self.type_text(text).await;
        self.press(KeyCode::Enter, KeyModifiers::NONE).await;
    }

    /// Closes the input, as if the terminal had disconnected.
    pub fn hang_up(&mut self) {
        self.keys = None;
    }

    async fn wait_until(&mut self, description: &str, predicate: impl Fn(&str) -> bool) {
        let matched =
            tokio::time::timeout(WAIT_TIMEOUT, self.screen.wait_for(|screen| predicate(screen))).await;
        let matched = matched.is_ok_and(|result| result.is_ok());
        assert!(matched, "never: {description}\n{}", *self.screen.borrow());
    }

    /// Waits until `text` is visible and returns the whole screen.
    pub async fn wait_for(&mut self, text: &str) -> String {
        self.wait_until(&format!("{text:?} is shown"), |screen| screen.contains(text)).await;
        self.screen.borrow().clone()
    }

    /// Waits until a dialog containing `text` accepts confirmation.
    pub async fn wait_for_dialog(&mut self, text: &str) {
        // A dialog that is rebuilt meanwhile starts its delay again.
        for _ in 0..2 {
            self.wait_for(text).await;
            tokio::time::sleep(ARMING_TIME).await;
        }
    }

    pub async fn wait_until_gone(&mut self, text: &str) {
        self.wait_until(&format!("{text:?} is gone"), |screen| !screen.contains(text)).await;
    }
}

const DEFAULT_SIZE: (u16, u16) = (140, 45);

/// Runs `script` against a console connected to `scenario`, waits for the console to exit and returns its
/// final model.
pub fn with_console(scenario: &str, script: impl AsyncFnOnce(&mut ConsoleDriver, &TestEnv)) -> Model {
    with_console_sized(DEFAULT_SIZE, scenario, script)
}

/// Like `with_console`, on a screen of `size` columns and rows.
pub fn with_console_sized(
    size: (u16, u16),
    scenario: &str,
    script: impl AsyncFnOnce(&mut ConsoleDriver, &TestEnv),
) -> Model {
    block_on_paused(async {
        let env = TestEnv::new(scenario);
        let backends = env.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| {
            let backends = backends.clone();
            async move { Ok(backends) }.boxed()
        });
        run_console_sized(size, connect, env.dir.path(), async |driver| script(driver, &env).await).await
    })
}

/// Runs `future` on a runtime with a paused clock, which advances whenever all tasks are idle.
pub fn block_on_paused<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(future)
}

/// Runs `script` against a console that uses `connect`, and waits for the console to exit. Recordings are
/// written to `dir`.
pub async fn run_console(
    connect: ConnectBackends,
    dir: &Path,
    script: impl AsyncFnOnce(&mut ConsoleDriver),
) -> Model {
    Box::pin(run_console_sized(DEFAULT_SIZE, connect, dir, script)).await
}

/// Like `run_console`, on a screen of `size` columns and rows.
pub async fn run_console_sized(
    size: (u16, u16),
    connect: ConnectBackends,
    dir: &Path,
    script: impl AsyncFnOnce(&mut ConsoleDriver),
) -> Model {
    Box::pin(drive(size, connect, dir, None, script)).await
}

/// Like `with_console_sized` at 80x24, with the tips and the keys of `pitstop demo`.
pub fn with_demo(scenario: &str, script: impl AsyncFnOnce(&mut ConsoleDriver)) -> Model {
    block_on_paused(async {
        let env = TestEnv::new(scenario);
        let backends = env.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| std::future::ready(Ok(backends.clone())).boxed());
        let demo = Demo::new(env.sim.clone(), scenario, 1.0);
        Box::pin(drive((80, 24), connect, env.dir.path(), Some(demo), script)).await
    })
}

async fn drive(
    size: (u16, u16),
    connect: ConnectBackends,
    dir: &Path,
    demo: Option<Demo>,
    script: impl AsyncFnOnce(&mut ConsoleDriver),
) -> Model {
    let (keys, input) = mpsc::channel(64);
    let (frames, screen) = watch::channel(String::new());
    let copied: Arc<Mutex<Vec<String>>> = Arc::default();
    let escapes: Arc<Mutex<String>> = Arc::default();
    let frame: Arc<Mutex<Buffer>> = Arc::default();
    let mut driver = ConsoleDriver {
        keys: Some(keys),
        screen,
        frame: frame.clone(),
        copied: copied.clone(),
        escapes: escapes.clone(),
    };

    let mut terminal =
        Terminal::new(Screen { inner: TestBackend::new(size.0, size.1), frames, frame }).expect("a terminal");
    let notifier = Notifier { bell: true, title: true, ..Notifier::default() };
    let causes = vec![Cause::NeedsYou, Cause::Failed, Cause::Ended];
    let setup = Setup {
        confirms_actions: true,
        notify_on: causes,
        notify_after: Duration::from_secs(30),
        demo: demo.as_ref().map(|demo| demo.label.clone()),
        scenario: demo.as_ref().map(|demo| demo.scenario.clone()).unwrap_or_default(),
        ..Setup::default()
    };

    let model = Model::new(setup.clone(), size, now());
    let options = ConsoleOptions {
        setup,
        connect,
        unfinished: Vec::new(),
        notifier,
        kubeconfig: None,
        config: None,
        demo,
        state_dir: dir.to_owned(),
    };

    let console = run_event_loop(
        &mut terminal,
        model,
        ReceiverStream::new(input),
        options,
        OutputRecorder { copied, escapes },
    );

    let script = async {
        script(&mut driver).await;
        driver
    };
    let (result, _driver) = tokio::join!(console, script);
    result.expect("the console ends well")
}

/// Records the clipboard writes and escape sequences that the console emits.
struct OutputRecorder {
    copied: Arc<Mutex<Vec<String>>>,
    escapes: Arc<Mutex<String>>,
}

impl TerminalControl for OutputRecorder {
    fn copy(&mut self, text: &str) -> io::Result<()> {
        self.copied.lock().expect("the clipboard").push(text.to_owned());
        Ok(())
    }

    fn write_escapes(&mut self, escapes: &str) -> io::Result<()> {
        self.escapes.lock().expect("the terminal").push_str(escapes);
        Ok(())
    }

    fn mark_frame(&mut self, _: FrameBoundary) -> io::Result<()> {
        Ok(())
    }
}

/// An in-memory backend that publishes the screen after each frame.
struct Screen {
    inner: TestBackend,
    frames: watch::Sender<String>,
    frame: Arc<Mutex<Buffer>>,
}

impl Backend for Screen {
    type Error = Infallible;

    fn draw<'a, I: Iterator<Item = (u16, u16, &'a Cell)>>(&mut self, content: I) -> Result<(), Infallible> {
        self.inner.draw(content)
    }

    fn hide_cursor(&mut self) -> Result<(), Infallible> {
        self.inner.hide_cursor()
    }

    fn show_cursor(&mut self) -> Result<(), Infallible> {
        self.inner.show_cursor()
    }

    fn get_cursor_position(&mut self) -> Result<Position, Infallible> {
        self.inner.get_cursor_position()
    }

    fn set_cursor_position<P: Into<Position>>(&mut self, position: P) -> Result<(), Infallible> {
        self.inner.set_cursor_position(position)
    }

    fn clear(&mut self) -> Result<(), Infallible> {
        self.inner.clear()
    }

    fn clear_region(&mut self, region: ClearType) -> Result<(), Infallible> {
        self.inner.clear_region(region)
    }

    fn size(&self) -> Result<Size, Infallible> {
        self.inner.size()
    }

    fn window_size(&mut self) -> Result<WindowSize, Infallible> {
        self.inner.window_size()
    }

    fn flush(&mut self) -> Result<(), Infallible> {
        self.frame.lock().expect("the frame").clone_from(self.inner.buffer());
        self.frames.send_replace(self.inner.to_string());
        self.inner.flush()
    }
}
