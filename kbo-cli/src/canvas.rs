//! Draws rows at the bottom of the terminal, redraws them while a command works, and prints other output above them.
//!
//! The cursor rests at the first of these rows, not at the last. When a terminal becomes narrower, it wraps lines and
//! moves the cursor with its text. The old rows are then all behind the cursor, however they were wrapped, and the
//! next picture replaces them. Libraries for progress bars move up by the number of rows they drew, which is wrong
//! after a resize.

use std::io::{Write, stderr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::termios::tcgetwinsize;

/// Interval between redraws.
const TICK: Duration = Duration::from_millis(200);

/// The area that can be drawn on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) columns: usize,
    pub(crate) rows: usize,
}

/// Returns the rows to draw, each no wider than the given number of columns.
type Picture = Arc<dyn Fn(Size) -> Vec<String> + Send + Sync>;

struct Canvas {
    picture: Option<Picture>,
    is_drawn: bool,
    /// Number of open prompts. Nothing is drawn while somebody types.
    questions: usize,
    is_ticking: bool,
}

static CANVAS: Mutex<Canvas> = Mutex::new(Canvas {
    picture: None,
    is_drawn: false,
    questions: 0,
    is_ticking: false,
});

/// Whether anything was ever drawn. Until then, printing a line does not take the lock.
static IS_USED: AtomicBool = AtomicBool::new(false);

fn canvas() -> MutexGuard<'static, Canvas> {
    CANVAS.lock()
}

/// Starts drawing a picture. Standard error must be a terminal.
pub(crate) fn show(picture: impl Fn(Size) -> Vec<String> + Send + Sync + 'static) {
    IS_USED.store(true, Ordering::Relaxed);
    let mut canvas = canvas();
    canvas.picture = Some(Arc::new(picture));
    canvas.draw();
    if !canvas.is_ticking {
        canvas.is_ticking = true;
        std::thread::spawn(tick);
    }
}

fn tick() {
    loop {
        std::thread::sleep(TICK);
        let mut canvas = canvas();
        if canvas.picture.is_none() {
            canvas.is_ticking = false;
            return;
        }
        canvas.draw();
    }
}

/// Stops drawing and removes the picture.
pub(crate) fn clear() {
    if IS_USED.load(Ordering::Relaxed) {
        let mut canvas = canvas();
        canvas.picture = None;
        canvas.erase();
    }
}

/// Removes what another process has drawn on this terminal.
pub(crate) fn wipe() {
    write("\r\u{1b}[J");
}

/// Writes whole lines above the picture, which moves down.
pub(crate) fn above<T>(write: impl FnOnce() -> T) -> T {
    if !IS_USED.load(Ordering::Relaxed) {
        return write();
    }
    let mut canvas = canvas();
    canvas.erase();
    let written = write();
    canvas.draw();
    written
}

/// An open prompt. Nothing is drawn while it exists.
pub(crate) struct Question(());

impl Question {
    pub(crate) fn begin() -> Self {
        let mut canvas = canvas();
        canvas.questions += 1;
        canvas.erase();
        Self(())
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        canvas().questions -= 1;
    }
}

impl Canvas {
    fn draw(&mut self) {
        let Some(picture) = self.picture.clone().filter(|_| self.questions == 0) else {
            return;
        };
        let size = size();
        let mut rows = picture(size);
        rows.truncate(size.rows);
        if rows.is_empty() {
            return self.erase();
        }
        self.is_drawn = true;
        write(&drawn(&rows));
    }

    fn erase(&mut self) {
        if std::mem::take(&mut self.is_drawn) {
            write("\r\u{1b}[J");
        }
    }
}

/// The codes that draw the rows over the old ones and return the cursor to the first row.
///
/// Space for the rows is made first, and only then is the cursor saved. So it returns to the right place even if the
/// terminal becomes narrower at this moment and wraps a row.
fn drawn(rows: &[String]) -> String {
    let below = rows.len() - 1;
    let place = match below {
        0 => String::new(),
        below => format!("{}\u{1b}[{below}A", "\n".repeat(below)),
    };
    format!("\r{place}\u{1b}7{}\u{1b}[J\u{1b}8", rows.join("\u{1b}[K\r\n"))
}

fn write(text: &str) {
    // Nobody misses the output of a terminal that is gone.
    let _ = stderr().lock().write_all(text.as_bytes());
}

/// The last column stays free, because terminals differ in how they treat a line that ends there. One row stays free,
/// so that drawing never scrolls the picture.
fn size() -> Size {
    let size = tcgetwinsize(stderr());
    // A serial line reports a size of zero.
    let known = |count: u16, usual: usize| if count == 0 { usual } else { usize::from(count) };
    let (columns, rows) = size.map_or((80, 24), |size| (known(size.ws_col, 80), known(size.ws_row, 24)));
    Size {
        columns: columns.saturating_sub(1),
        rows: rows.saturating_sub(1).max(1),
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use vt100::Parser;

    use super::*;

    fn rows(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn a_picture_takes_the_place_of_the_one_before_it_and_of_nothing_else() {
        let size = |count| NonZeroU16::new(count).unwrap();
        let mut terminal = Parser::new(size(6), size(20), 0);
        terminal.process(b"one\r\ntwo\r\n");
        // This includes the bottom of the screen, where it scrolls once.
        for (picture, seen) in [
            (rows(&["a", "b", "c"]), "one\ntwo\na\nb\nc"),
            (rows(&["longer", "", "x"]), "one\ntwo\nlonger\n\nx"),
            (rows(&["s"]), "one\ntwo\ns"),
            (rows(&["1", "2", "3", "4", "5"]), "two\n1\n2\n3\n4\n5"),
            (rows(&["1", "2"]), "two\n1\n2"),
        ] {
            terminal.process(drawn(&picture).as_bytes());
            assert_eq!(terminal.screen().contents().trim_end(), seen);
        }
    }
}
