//! Renders frames as SVG. Each span of identically styled cells becomes a `<text>` element that is stretched
//! to its columns.

use ratatui::buffer::Buffer;
use ratatui::style::{Color, Modifier};
use std::fmt::Write as _;

/// The width and height of a cell, in SVG units.
const CELL: (u16, u16) = (9, 19);
/// The padding around the screen, in SVG units.
const MARGIN: u16 = 18;
const TITLE_BAR_HEIGHT: u16 = 30;
const BACKGROUND: &str = "#12161c";
const FOREGROUND: &str = "#d3d7de";

/// How long each frame of an animation is shown, in seconds.
const FRAME_SECS: usize = 4;

/// Renders equally sized frames as a looping animation. Viewers without animation support show the first
/// frame.
pub fn render_animation(frames: &[Buffer]) -> String {
    let area = frames.first().expect("a screen").area;
    let width = area.width * CELL.0 + 2 * MARGIN;
    let height = area.height * CELL.1 + MARGIN + TITLE_BAR_HEIGHT + 10;
    let total_secs = frames.len() * FRAME_SECS;
    let frame_share = 10_000 / frames.len();
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" height=\"{height}\">\n\
         <style>text{{font:15px 'JetBrains Mono','DejaVu Sans Mono',Menlo,Consolas,monospace}}.b{{font-weight:700}}\n\
         .s{{visibility:hidden;animation:s {total_secs}s step-end infinite}}\
         @keyframes s{{0%{{visibility:visible}}{}.{:02}%{{visibility:hidden}}}}</style>\n",
        frame_share / 100,
        frame_share % 100
    );

    for (index, buffer) in frames.iter().enumerate() {
        let class = if index == 0 {
            String::new()
        } else {
            format!(" class=\"s\" style=\"animation-delay:{}s\"", index * FRAME_SECS)
        };
        writeln!(out, "<g fill=\"{FOREGROUND}\"{class}>").unwrap();
        writeln!(out, "<rect width=\"{width}\" height=\"{height}\" rx=\"10\" fill=\"{BACKGROUND}\"/>")
            .unwrap();

        for (index, colour) in ["#3a424e"; 3].iter().enumerate() {
            writeln!(out, "<circle cx=\"{}\" cy=\"16\" r=\"5\" fill=\"{colour}\"/>", 22 + index * 18)
                .unwrap();
        }
        write_frame(&mut out, buffer);
        out.push_str("</g>\n");
    }

    out.push_str("</svg>\n");
    out
}

fn write_frame(out: &mut String, buffer: &Buffer) {
    for y in 0..buffer.area.height {
        let mut x = 0;
        while x < buffer.area.width {
            let start = x;
            let mut text = String::new();
            while x < buffer.area.width && has_same_style(buffer, start, x, y) {
                text.push_str(buffer[(x, y)].symbol());
                x += 1;
            }
            write_span(out, buffer, (start, x, y), &text);
        }
    }
}

fn has_same_style(buffer: &Buffer, a: u16, b: u16, y: u16) -> bool {
    let a = &buffer[(a, y)];
    let b = &buffer[(b, y)];
    (a.fg, a.bg, a.modifier) == (b.fg, b.bg, b.modifier)
}

/// Writes the background and text of one span of cells.
fn write_span(out: &mut String, buffer: &Buffer, (start, end, y): (u16, u16, u16), text: &str) {
    let cell = &buffer[(start, y)];
    let mut fg = hex_color(cell.fg, FOREGROUND);
    let mut bg = hex_color(cell.bg, BACKGROUND);
    if cell.modifier.contains(Modifier::REVERSED) {
        std::mem::swap(&mut fg, &mut bg);
    }

    let left = MARGIN + start * CELL.0;
    let top = TITLE_BAR_HEIGHT + y * CELL.1;
    let width = (end - start) * CELL.0;
    if bg != BACKGROUND {
        writeln!(
            out,
            "<rect x=\"{left}\" y=\"{top}\" width=\"{width}\" height=\"{}\" fill=\"{bg}\"/>",
            CELL.1
        )
        .unwrap();
    }

    // Position the text after each wide gap separately, because the width of a space varies between SVG
    // renderers.
    let mut column = 0;
    for piece in text.split_inclusive("  ") {
        let trimmed = piece.trim();
        if !trimmed.is_empty() {
            let indent = display_width(&piece[..piece.len() - piece.trim_start().len()]);
            let bold = if cell.modifier.contains(Modifier::BOLD) { " class=\"b\"" } else { "" };
            let fill = if fg == FOREGROUND { String::new() } else { format!(" fill=\"{fg}\"") };
            let escaped = trimmed.replace('&', "&amp;").replace('<', "&lt;");
            writeln!(
                out,
                "<text x=\"{}\" y=\"{}\" textLength=\"{}\"{bold}{fill}>{escaped}</text>",
                left + (column + indent) * CELL.0,
                top + 14,
                display_width(trimmed) * CELL.0
            )
            .unwrap();
        }
        column += display_width(piece);
    }
}

fn display_width(text: &str) -> u16 {
    u16::try_from(unicode_width::UnicodeWidthStr::width(text)).unwrap()
}

/// Converts an indexed color to `#rrggbb`. Returns `default` for other colors and for the first 16 indices.
fn hex_color(colour: Color, default: &str) -> String {
    let Color::Indexed(index) = colour else { return default.to_owned() };
    let (red, green, blue) = match index {
        16..=231 => {
            let level = |step: u8| if step == 0 { 0 } else { 55 + 40 * step };
            let cube = index - 16;
            (level(cube / 36), level(cube / 6 % 6), level(cube % 6))
        }
        232.. => {
            let grey = 8 + 10 * (index - 232);
            (grey, grey, grey)
        }
        _ => return default.to_owned(),
    };
    format!("#{red:02x}{green:02x}{blue:02x}")
}
