//! Output of read-only commands, as text or JSON, once or in watch mode.
//!
//! Invariant: with `--json`, stdout contains only complete objects. Each has a `schema` field, and a schema version
//! only ever gains members.

use super::call::ClusterClient;
use super::keys::{self, KeyInput};
use crate::args::ReadArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, TerminalScreen, print};
use crate::{exit, stdout};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::cell::LazyCell;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};
use std::{process, thread};

/// Fetches and prints a document, and returns whether it is healthy.
pub fn show<D: Document>(
    args: &ReadArgs,
    read: impl Fn(&ClusterClient) -> Result<D, Failure>,
) -> Result<bool, Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    if let Some(pause) = args.watch {
        return watch(args.wants_json(), pause, || read(&client));
    }
    let found = read(&client)?;
    print(&found, args.wants_json());
    Ok(found.is_healthy())
}

/// Polls and prints until Ctrl-C or a closed stdout. Tolerates temporarily unreachable servers.
pub fn watch<D: Document>(
    as_json: bool,
    pause: Duration,
    read: impl Fn() -> Result<D, Failure>,
) -> Result<bool, Failure> {
    watch_with_keys(as_json, pause, read, |_, _| false)
}

/// Like `watch`, with key presses passed to `press`. `q` quits unless `press` handles it.
pub fn watch_with_keys<D: Document>(
    as_json: bool,
    pause: Duration,
    read: impl Fn() -> Result<D, Failure>,
    mut press: impl FnMut(char, &mut D) -> bool,
) -> Result<bool, Failure> {
    exit_on_signal()?;
    let mut shown = PrintedDocument::new(as_json);
    let has_screen = shown.screen.is_some();
    // A command may be repeated if its first read fails, and only one thread may read the keys.
    let keys = LazyCell::new(|| if has_screen { KeyInput::listen() } else { None });
    loop {
        let mut found = match read() {
            Ok(found) => found,
            Err(failure) if [exit::UNREACHABLE, exit::TIMED_OUT].contains(&failure.code) && !shown.text.is_empty() => {
                say_line!("rarog: {}", failure.message);
                thread::sleep(pause);
                continue;
            }
            Err(failure) => return Err(failure),
        };
        let keys = LazyCell::force(&keys);
        let next = Instant::now() + pause;
        if !shown.show(&found) {
            return Ok(true);
        }
        let Some(keys) = keys else {
            thread::sleep(pause);
            continue;
        };
        while let Some(typed) = keys.next(next) {
            if typed.chars().any(|key| !press(key, &mut found) && key == 'q') || !shown.show(&found) {
                return Ok(true);
            }
        }
    }
}

/// The document currently on stdout.
struct PrintedDocument {
    as_json: bool,
    style: Style,
    screen: Option<TerminalScreen>,
    text: String,
}

impl PrintedDocument {
    fn new(as_json: bool) -> PrintedDocument {
        let screen = (io::stdout().is_terminal() && !as_json).then(TerminalScreen::default);
        PrintedDocument { as_json, style: Style::of_stdout(), screen, text: String::new() }
    }

    /// Prints the document if it has changed. Returns `false` if stdout is closed.
    fn show<D: Document>(&mut self, found: &D) -> bool {
        let now = if self.as_json { format!("{}\n", found.json()) } else { found.text(self.style) };
        if now == self.text {
            return true;
        }
        self.text = now;
        match &mut self.screen {
            Some(screen) => screen.draw(&self.text),
            None => stdout::try_print(&self.text),
        }
    }
}

/// Exits with code 0 on Ctrl-C or SIGTERM, the normal way to stop a command that runs indefinitely.
pub fn exit_on_signal() -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::failed(format!("cannot listen to signals: {error}"));
    let mut signals = Signals::new([SIGINT, SIGTERM]).map_err(failed)?;
    let end = move || {
        if signals.forever().next().is_some() {
            keys::restore_terminal();
            process::exit(0);
        }
    };
    thread::Builder::new().name("signals".into()).spawn(end).map_err(failed)?;
    Ok(())
}
