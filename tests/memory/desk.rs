//! A test driver that sends keys to the console and reads its screen.

use crate::stage::Stage;
use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers};
use futures::FutureExt;
use pitstop::backend::clock::now;
use pitstop::backend::notifier::Notifier;
use pitstop::console::model::{Model, Setup};
use pitstop::console::shell::app::drive;
use pitstop::console::shell::outside::{Outside, OutsideMark};
use pitstop::console::shell::{ConnectBackends, ConsoleOptions};
use pitstop::domain::notice::Cause;
use ratatui::Terminal;
use ratatui::backend::{Backend, ClearType, TestBackend, WindowSize};
use ratatui::buffer::Cell;
use ratatui::layout::{Position, Size};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

/// How much virtual time to wait for the screen to reach an expected state.
const LIMIT: Duration = Duration::from_mins(20);

/// A handle to the input and output of a running console.
pub struct Desk {
    /// The input channel, or `None` after `hang_up`.
    keys: Option<mpsc::Sender<io::Result<Event>>>,
    screen: watch::Receiver<String>,
    /// The text copied to the clipboard, oldest first.
    pub copied: Arc<Mutex<Vec<String>>>,
    /// The escape sequences sent to the terminal outside of frames, such as titles and bells.
    pub said: Arc<Mutex<String>>,
}

impl Desk {
    pub async fn event(&self, event: Event) {
        let keys = self.keys.as_ref().expect("the terminal is there");
        keys.send(Ok(event)).await.expect("the console listens");
    }

    pub async fn key(&self, code: KeyCode, modifiers: KeyModifiers) {
        self.event(Event::Key(KeyEvent::new(code, modifiers))).await;
    }

    pub async fn keys(&mut self, text: &str) {
        for ch in text.chars() {
            self.key(KeyCode::Char(ch), KeyModifiers::NONE).await;
        }
    }

    /// Types `text` and presses Enter.
    pub async fn line(&mut self, text: &str) {
        self.keys(text).await;
        self.key(KeyCode::Enter, KeyModifiers::NONE).await;
    }

    /// Closes the input, as if the terminal had disconnected.
    pub fn hang_up(&mut self) {
        self.keys = None;
    }

    async fn until(&mut self, what: &str, is_so: impl Fn(&str) -> bool) {
        let seen = tokio::time::timeout(LIMIT, self.screen.wait_for(|screen| is_so(screen))).await;
        let seen = seen.is_ok_and(|result| result.is_ok());
        assert!(seen, "never: {what}\n{}", *self.screen.borrow());
    }

    /// Waits until `text` is visible and returns the whole screen.
    pub async fn see(&mut self, text: &str) -> String {
        self.until(&format!("{text:?} is shown"), |screen| screen.contains(text)).await;
        self.screen.borrow().clone()
    }

    /// Waits until a dialog containing `text` accepts confirmation.
    pub async fn see_armed(&mut self, text: &str) {
        self.until(&format!("{text:?} is armed"), |screen| {
            screen.contains(text) && !screen.contains("in a moment")
        })
        .await;
    }

    pub async fn gone(&mut self, text: &str) {
        self.until(&format!("{text:?} is gone"), |screen| !screen.contains(text)).await;
    }
}

const WIDE: (u16, u16) = (140, 45);

/// Runs `script` against a console connected to `scenario`, waits for the console to exit and returns its final model.
pub fn sit(scenario: &str, script: impl AsyncFnOnce(&mut Desk, &Stage)) -> Model {
    sit_at(WIDE, scenario, script)
}

/// Like `with_console`, on a screen of `size` columns and rows.
pub fn sit_at(size: (u16, u16), scenario: &str, script: impl AsyncFnOnce(&mut Desk, &Stage)) -> Model {
    run(async {
        let stage = Stage::new(scenario);
        let backends = stage.backends.clone();
        let connect: ConnectBackends = Arc::new(move |_| {
            let backends = backends.clone();
            async move { Ok(backends) }.boxed()
        });
        open_at(size, connect, stage.dir.path(), async |desk| script(desk, &stage).await).await
    })
}

/// Runs `future` on a runtime with a paused clock, which advances whenever all tasks are idle.
pub fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(work)
}

/// Runs `script` against a console that uses `connect`, and waits for the console to exit. Recordings are written to
/// `dir`.
pub async fn open(connect: ConnectBackends, dir: &Path, script: impl AsyncFnOnce(&mut Desk)) -> Model {
    open_at(WIDE, connect, dir, script).await
}

async fn open_at(
    size: (u16, u16),
    connect: ConnectBackends,
    dir: &Path,
    script: impl AsyncFnOnce(&mut Desk),
) -> Model {
    let (keys, input) = mpsc::channel(64);
    let (show, screen) = watch::channel(String::new());
    let copied: Arc<Mutex<Vec<String>>> = Arc::default();
    let said: Arc<Mutex<String>> = Arc::default();
    let mut desk = Desk { keys: Some(keys), screen, copied: copied.clone(), said: said.clone() };
    let mut terminal =
        Terminal::new(Screen { inner: TestBackend::new(size.0, size.1), show }).expect("a terminal");
    let notifier = Notifier { bell: true, title: true, ..Notifier::default() };
    let tells = vec![Cause::NeedsYou, Cause::Failed, Cause::Ended];
    let setup = Setup { tells, tells_after: Duration::from_secs(30), ..Setup::default() };
    let model = Model::new(setup.clone(), size, now());
    let options = ConsoleOptions {
        setup,
        connect,
        unfinished: Vec::new(),
        notifier,
        kubeconfig: None,
        config: None,
        state_dir: dir.to_owned(),
    };
    let console =
        drive(&mut terminal, model, ReceiverStream::new(input), options, Clipboard { copied, said });
    let script = async {
        script(&mut desk).await;
        desk
    };
    let (ended, _desk) = tokio::join!(console, script);
    ended.expect("the console ends well")
}

/// Records the clipboard writes and escape sequences that the console emits.
struct Clipboard {
    copied: Arc<Mutex<Vec<String>>>,
    said: Arc<Mutex<String>>,
}

impl Outside for Clipboard {
    fn copy(&mut self, text: &str) -> io::Result<()> {
        self.copied.lock().expect("the clipboard").push(text.to_owned());
        Ok(())
    }

    fn say(&mut self, escapes: &str) -> io::Result<()> {
        self.said.lock().expect("the terminal").push_str(escapes);
        Ok(())
    }

    fn frame(&mut self, _: OutsideMark) -> io::Result<()> {
        Ok(())
    }
}

/// An in-memory backend that publishes the screen after each frame.
struct Screen {
    inner: TestBackend,
    show: watch::Sender<String>,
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
        self.show.send_replace(self.inner.to_string());
        self.inner.flush()
    }
}
