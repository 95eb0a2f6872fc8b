//! Shows the frames of a watch. A terminal is redrawn in place, and a pipe gets the lines that changed.

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};

use ichor_text::wrap::columns;
use itertools::Itertools as _;

use crate::ui::io::{Io, Size};

/// Whether frames replace each other on a terminal.
pub fn redraws(io: &Io<'_>) -> bool {
    io.out_is_terminal && io.has_escapes && !io.lines_to_stderr
}

/// The state of the displayed output.
#[derive(Debug, Default)]
pub struct Screen {
    /// The frame that the cursor is below. Empty after other output.
    pub drawn: Vec<String>,
    shown: BTreeSet<String>,
}

impl Screen {
    /// The last frame is not redrawn, so it may be taller than the terminal.
    pub fn show(&mut self, io: &mut Io<'_>, lines: &[String], is_last: bool) {
        if !redraws(io) {
            return self.append(io, lines);
        }
        let size = (io.size)();
        let wrapped = lines
            .iter()
            .map(|line| io.prepare(line, true))
            .collect_vec();
        let wrapped = wrapped.iter().flat_map(|text| text.split('\n'));
        let mut lines = wrapped.map(str::to_owned).collect_vec();
        if let Some(size) = size.filter(|_| !is_last) {
            fit(&mut lines, size);
        }
        // Redrawing would clear the user's selection.
        if lines == self.drawn {
            return;
        }
        let mut text = String::new();
        if !self.drawn.is_empty() {
            // Move the cursor to the start of the previous frame, and clear from there.
            let _ = write!(text, "\x1b[{}F\x1b[J", rows(&self.drawn, size));
        }
        for line in &lines {
            text.push_str(line);
            text.push('\n');
        }
        self.drawn = lines;
        io.out(&text);
    }

    /// Prints the lines that the previous frame lacks. A wider column is not a change.
    fn append(&mut self, io: &mut Io<'_>, lines: &[String]) {
        let words = |line: &String| line.split_whitespace().join(" ");
        let mut is_announced = false;
        for line in lines.iter().filter(|line| !line.is_empty()) {
            let is_shown = is_announced || !self.shown.contains(&words(line));
            // A line that ends with a colon makes no sense without the next one.
            is_announced = is_shown && line.ends_with(':');
            io.out_lines(is_shown.then_some(line));
        }
        self.shown = lines.iter().map(words).collect();
    }
}

/// The rows that `lines` take. The terminal itself wraps a command that is too long.
fn rows(lines: &[String], size: Option<Size>) -> usize {
    let width = size.map_or(usize::MAX, |size| size.width.max(1));
    let each = lines
        .iter()
        .map(|line| columns(line).div_ceil(width).max(1));
    each.sum()
}

/// Truncates `lines` to the terminal's height, because the cursor cannot move above the screen.
fn fit(lines: &mut Vec<String>, size: Size) {
    let height = size.height.saturating_sub(1).max(1);
    if rows(lines, Some(size)) <= height {
        return;
    }
    let kept = (1..height.min(lines.len()))
        .take_while(|kept| rows(&lines[..*kept], Some(size)) < height)
        .count();
    let hidden = lines.len() - kept;
    lines.truncate(kept);
    lines.push(format!("... {hidden} more lines"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn on_a_pipe_only_lines_that_changed_are_printed() {
        let mut out = Vec::new();
        let mut io = Io::new(&mut out, std::io::sink(), std::io::empty());
        let mut screen = Screen::default();
        screen.show(&mut io, &lines("head\n\na 1\nb 1"), false);
        screen.show(&mut io, &lines("head\n\na 1\nb 2"), false);
        screen.show(&mut io, &lines("head\n\na   1\nb   2"), false);
        screen.show(&mut io, &lines("head\n\na 1\nb 1"), false);
        drop(io);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "head\na 1\nb 1\nb 2\nb 1\n"
        );
    }

    #[test]
    fn on_a_pipe_new_advice_keeps_a_command_that_was_already_printed() {
        let mut out = Vec::new();
        let mut io = Io::new(&mut out, std::io::sink(), std::io::empty());
        let mut screen = Screen::default();
        for advice in ["To stop:", "To cancel:", "To cancel:"] {
            screen.show(&mut io, &lines(&format!("{advice}\n  cancel a")), false);
        }
        drop(io);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "To stop:\n  cancel a\nTo cancel:\n  cancel a\n"
        );
    }

    #[test]
    fn terminal_frames_replace_the_previous_frame() {
        let mut out = Vec::new();
        let mut io = Io::new(&mut out, std::io::sink(), std::io::empty());
        io.out_is_terminal = true;
        io.size = || {
            Some(Size {
                height: 24,
                width: 4,
            })
        };
        let mut screen = Screen::default();
        screen.show(&mut io, &lines("ab cd\n\nkubectl x"), false);
        screen.show(&mut io, &lines("y"), false);
        screen.show(&mut io, &lines("y"), true);
        drop(io);
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "ab\ncd\n\nkubectl x\n\x1b[6F\x1b[Jy\n"
        );
    }

    #[test]
    fn a_frame_never_scrolls_the_terminal() {
        let size = Size {
            height: 4,
            width: 20,
        };
        let long = format!("1\n{}\n3", "x".repeat(50));
        for (text, expected) in [
            ("1\n2\n3\n4\n5", "1\n2\n... 3 more lines"),
            ("1\n2\n3", "1\n2\n3"),
            (long.as_str(), "1\n... 2 more lines"),
        ] {
            let mut frame = lines(text);
            fit(&mut frame, size);
            assert_eq!(frame, lines(expected));
        }
    }
}
