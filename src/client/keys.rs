//! Keys that are pressed while something is shown: heard at once, without Enter, and not echoed.
//!
//! Invariant: when the command ends, also by a signal, the terminal is as it was.

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal};
use std::thread;
use std::time::Instant;

/// How the terminal was, while it is otherwise.
static BEFORE: Mutex<Option<Termios>> = Mutex::new(None);

pub struct KeyInput(());

impl KeyInput {
    /// Is there somebody who sees what is shown, and has keys?
    pub fn are_there() -> bool {
        io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    /// Hears them from now on, if there are any.
    pub fn listen() -> Option<KeyInput> {
        if !KeyInput::are_there() {
            return None;
        }
        let before = tcgetattr(io::stdin()).ok()?;
        let mut now = before.clone();
        // Ctrl-C stays a signal.
        now.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        now.special_codes[SpecialCodeIndex::VMIN] = 1;
        now.special_codes[SpecialCodeIndex::VTIME] = 0;
        *BEFORE.lock() = Some(before);
        let keys = KeyInput(());
        tcsetattr(io::stdin(), OptionalActions::Now, &now).ok()?;
        Some(keys)
    }

    /// What is typed next; `None`: nothing until then. Keys without a letter, as the arrows, are passed over.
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
        give_back();
    }
}

/// Makes the terminal as it was.
pub fn give_back() {
    if let Some(before) = BEFORE.lock().take() {
        // A terminal that is gone needs nothing.
        _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
    }
}
