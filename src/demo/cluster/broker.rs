//! Runs mosquitto as a child process. Failover needs persistent sessions, which the built-in broker of `rarog demo`
//! lacks.

use super::member::ChildProcess;
use crate::exit;
use crate::failure::Failure;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for the broker to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between connection attempts.
const POLL: Duration = Duration::from_millis(5);
/// Extra search paths: Debian and Homebrew install mosquitto in `sbin` directories that may not be in a user's PATH.
const EXTRA_PATH: &str = "/usr/sbin:/usr/local/sbin:/opt/homebrew/sbin";

const MISSING: &str = "this needs mosquitto, an MQTT broker with persistent sessions: `apt-get install mosquitto` \
    or `brew install mosquitto`; plain `rarog demo` does not need it";

/// Starts a broker with in-memory state on `port`.
pub fn start(folder: &Path, port: u16) -> Result<ChildProcess, Failure> {
    let settings = format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\nuser root\npersistence false\nmax_queued_messages 0\n\
         max_inflight_messages 65534\nset_tcp_nodelay true\nlog_dest stderr\n"
    );
    let file = folder.join("mosquitto.conf");
    std::fs::write(&file, settings).map_err(|error| Failure::failed(format!("{}: {error}", file.display())))?;
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("mosquitto");
    command.arg("-c").arg(&file).env("PATH", format!("{path}:{EXTRA_PATH}"));
    let mut broker = ChildProcess::start(folder, "mosquitto", command).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Failure { code: exit::UNREACHABLE, message: MISSING.into() },
        _ => Failure::failed(format!("cannot start mosquitto: {error}")),
    })?;
    let deadline = Instant::now() + START_TIMEOUT;
    while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
        broker.check()?;
        if Instant::now() > deadline {
            return Err(Failure::failed(format!("mosquitto does not listen on port {port}")));
        }
        thread::sleep(POLL);
    }
    Ok(broker)
}
