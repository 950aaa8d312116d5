//! Unbuffered keyboard input without echo, for interactive displays.
//!
//! Invariant: the terminal mode is restored on exit, including on a signal.

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal};
use std::thread;
use std::time::Instant;

/// The original terminal settings, while they are overridden.
static SAVED_MODE: Mutex<Option<Termios>> = Mutex::new(None);

pub struct KeyInput(());

impl KeyInput {
    /// Returns whether both stdin and stdout are terminals.
    pub fn is_available() -> bool {
        io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    /// Starts reading key presses. Returns `None` without a terminal.
    pub fn listen() -> Option<KeyInput> {
        if !KeyInput::is_available() {
            return None;
        }
        let before = tcgetattr(io::stdin()).ok()?;
        let mut now = before.clone();
        // Ctrl-C still raises a signal.
        now.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        now.special_codes[SpecialCodeIndex::VMIN] = 1;
        now.special_codes[SpecialCodeIndex::VTIME] = 0;
        *SAVED_MODE.lock() = Some(before);
        let keys = KeyInput(());
        tcsetattr(io::stdin(), OptionalActions::Now, &now).ok()?;
        Some(keys)
    }

    /// Returns the next input, or `None` at the deadline. Escape sequences such as arrow keys are skipped.
    pub fn next(&self, until: Instant) -> Option<String> {
        loop {
            let left = Timespec::try_from(until.saturating_duration_since(Instant::now())).ok()?;
            let stdin = io::stdin();
            let ready = poll(&mut [PollFd::new(&stdin, PollFlags::IN)], Some(&left));
            if ready.unwrap_or(0) == 0 {
                return None;
            }
            let mut typed = [0; 64];
            let length = rustix::io::read(&stdin, &mut typed).unwrap_or(0);
            if length == 0 {
                thread::sleep(until.saturating_duration_since(Instant::now()));
                return None;
            }
            let typed = String::from_utf8_lossy(&typed[..length]);
            if length == 1 || !typed.starts_with('\x1b') {
                return Some(typed.into());
            }
        }
    }
}

impl Drop for KeyInput {
    fn drop(&mut self) {
        restore_terminal();
    }
}

/// Restores the original terminal settings.
pub fn restore_terminal() {
    if let Some(before) = SAVED_MODE.lock().take() {
        // The terminal may already be closed.
        _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
    }
}
