//! Realistic console models for rendering tests, built by sending the console's own messages.

pub mod cluster;
pub mod others;
pub mod probes;
pub mod rolling_update;
pub mod runs;
pub mod svg;

use pitstop::console::input::keymap::{Code, Key};
use pitstop::console::model::{Appearance, Model, Theme};
use pitstop::console::update::msg::{Effect, Msg};
use pitstop::console::update::update;
use pitstop::console::view::draw;
use pitstop::domain::NodeName;
use pitstop::domain::base::time::Stamp;
use pitstop::domain::forecast::drain::ForecastInput;
use pitstop::domain::run::summary::survey_node;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier};
use std::fmt::Write as _;
use std::time::Duration;

/// The current time in all fixtures: 2026-11-20 03:12:44 UTC.
pub const NOW: Stamp = Stamp(1_795_144_364_000);

/// Returns the time `secs` seconds before `NOW`.
pub fn ago(secs: i64) -> Stamp {
    Stamp(NOW.0 - secs * 1000)
}

/// Applies `msg` to the model and returns the resulting effects. Forecasts are computed at once.
pub fn send(model: &mut Model, msg: Msg) -> Vec<Effect> {
    let effects = update(model, msg);
    for effect in &effects {
        let Effect::Forecast(nodes) = effect else { continue };
        let input = ForecastInput::from_state(&model.known.cluster, model.now);
        let mut forecaster = pitstop::domain::forecast::drain::Forecaster::new(&input);
        let mut forecast = |node: &NodeName| Some(survey_node(&mut forecaster, node, &model.setup.drain));
        let results = nodes.iter().map(|node| (node.clone(), forecast(node))).collect();
        send(model, Msg::Forecasts(model.known.generation, results));
    }
    effects
}

/// Presses `keys` half a second apart, then advances the clock by one second.
pub fn press(model: &mut Model, keys: &[Key]) {
    for key in keys {
        let at = model.now.plus(Duration::from_millis(500));
        update(model, Msg::Key(*key, at));
    }
    let at = model.now.plus(Duration::from_secs(1));
    send(model, Msg::Tick(at));
}

/// Presses the key for each character of `text`.
pub fn type_text(model: &mut Model, text: &str) {
    press(model, &text.chars().map(Key::char).collect::<Vec<_>>());
}

pub const ENTER: Key = Key::new(Code::Enter);

/// Renders the model into a buffer of the given size.
pub fn render_frame(model: &Model, width: u16, height: u16) -> Buffer {
    let area = Rect::new(0, 0, width, height);
    let mut buffer = Buffer::empty(area);
    draw(model, &mut buffer, area);
    buffer
}

/// Returns a copy of the model with a different theme and character set.
pub fn with_appearance(model: &Model, theme: Theme, ascii: bool) -> Model {
    let mut model = model.clone();
    model.setup.appearance = Appearance { theme, ascii };
    model
}

/// Returns the text of a frame, one line per row, without trailing whitespace.
pub fn frame_text(buffer: &Buffer) -> String {
    let mut out = String::new();
    for y in 0..buffer.area.height {
        let mut line = String::new();
        let mut x = 0;
        while x < buffer.area.width {
            let symbol = buffer[(x, y)].symbol();
            line.push_str(symbol);
            x += u16::try_from(unicode_width::UnicodeWidthStr::width(symbol)).unwrap().max(1);
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

/// Lists the styled spans of a frame as `row:column fg/bg modifiers text`.
pub fn frame_styles(buffer: &Buffer) -> String {
    let mut out = String::new();
    for y in 0..buffer.area.height {
        let mut x = 0;
        while x < buffer.area.width {
            let style = cell_style(buffer, x, y);
            let start = x;
            let mut span = String::new();
            while x < buffer.area.width && cell_style(buffer, x, y) == style {
                span.push_str(buffer[(x, y)].symbol());
                x += 1;
            }
            if !style.is_empty() && !span.trim().is_empty() {
                writeln!(out, "{y:>2}:{start:<3} {style:<22} {}", span.trim_end()).unwrap();
            }
        }
    }
    out
}

fn cell_style(buffer: &Buffer, x: u16, y: u16) -> String {
    let cell = &buffer[(x, y)];
    let colour = |colour: Color| match colour {
        Color::Reset => "-".to_owned(),
        Color::Indexed(index) => index.to_string(),
        other => format!("{other:?}"),
    };
    let mut style = match (cell.fg, cell.bg) {
        (Color::Reset, Color::Reset) => String::new(),
        (fg, bg) => format!("{}/{}", colour(fg), colour(bg)),
    };

    for (modifier, label) in [
        (Modifier::BOLD, " bold"),
        (Modifier::DIM, " dim"),
        (Modifier::ITALIC, " italic"),
        (Modifier::UNDERLINED, " underlined"),
        (Modifier::REVERSED, " reversed"),
    ] {
        if cell.modifier.contains(modifier) {
            style.push_str(label);
        }
    }
    style.trim().to_owned()
}
