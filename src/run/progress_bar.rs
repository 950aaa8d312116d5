//! A run's stderr output: messages and, on a terminal, a progress bar for the input.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rarog_runtime::support::reporter::{Reporter, abbreviated};
use std::io::{self, IsTerminal};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Interval between redraws.
const REDRAW: Duration = Duration::from_millis(100);
/// The template for an input of known size.
const SIZED: &str = "{bar:30} {bytes}/{total_bytes} {msg}, {eta} left";
/// The template for an input of unknown size, such as a pipe.
const ENDLESS: &str = "{spinner} {bytes} {msg}";

/// Returns a reporter that prints to stderr.
pub fn on_stderr() -> Reporter {
    Reporter::new(|line| say_line!("{line}"))
}

/// How far an input has been read.
pub struct InputProgress {
    /// Bytes read, and the total size if known.
    pub bytes: (u64, Option<u64>),
    /// Records so far.
    pub records: u64,
}

/// A progress bar, if a terminal is available.
pub struct InputBar(Option<ProgressBar>);

impl InputBar {
    /// Enables the bar if stderr is a terminal that does not also receive the results.
    pub fn new(results_on_stdout: bool) -> InputBar {
        let shares_terminal = results_on_stdout && io::stdout().is_terminal();
        let has_bar = io::stderr().is_terminal() && !shares_terminal;
        InputBar(has_bar.then(|| ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr())))
    }

    /// Returns a reporter that prints above the bar.
    pub fn reporter(&self) -> Reporter {
        match self.0.clone() {
            Some(bar) => Reporter::new(move |line| bar.suspend(|| say_line!("{line}"))),
            None => on_stderr(),
        }
    }

    /// Updates the bar until the returned guard is dropped. Returns `None` if there is no bar.
    pub fn follow(&self, progress: impl Fn() -> InputProgress + Send + 'static) -> Option<MovingBar> {
        let bar = self.0.clone()?;
        let (done, ended) = channel::<()>();
        let began = Instant::now();
        let drawing = bar.clone();
        let join = thread::spawn(move || {
            while ended.recv_timeout(REDRAW) == Err(RecvTimeoutError::Timeout) {
                draw(&drawing, &progress(), began.elapsed());
            }
        });
        Some(MovingBar { bar, done: Some(done), join: Some(join) })
    }
}

fn draw(bar: &ProgressBar, progress: &InputProgress, elapsed: Duration) {
    let (read, total) = progress.bytes;
    if bar.length() != total || bar.position() == 0 {
        bar.set_style(
            ProgressStyle::with_template(if total.is_some() { SIZED } else { ENDLESS }).expect("a valid template"),
        );
        total.map_or_else(|| bar.unset_length(), |total| bar.set_length(total));
    }
    let rate = progress.records as f64 / elapsed.as_secs_f64().max(1e-9);
    bar.set_message(format!("{} events, {}/s", abbreviated(progress.records as f64), abbreviated(rate)));
    bar.set_position(read);
}

/// A guard that updates the bar until it is dropped.
pub struct MovingBar {
    bar: ProgressBar,
    done: Option<Sender<()>>,
    join: Option<JoinHandle<()>>,
}

impl Drop for MovingBar {
    fn drop(&mut self) {
        self.done = None;
        if let Some(join) = self.join.take() {
            // A panic while drawing is no reason to fail the run.
            drop(join.join());
        }
        self.bar.finish_and_clear();
    }
}
