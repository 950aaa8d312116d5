//! A per-test Redis server in a temporary directory.
//!
//! Invariant: dropping it stops the server and removes the directory.

use crate::ports::free_port;
use crate::{Scratch, Tool};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// The default user's password.
pub const PASSWORD: &str = "hush-hush";
const START_LIMIT: Duration = Duration::from_secs(30);

pub struct Redis {
    /// The port on 127.0.0.1.
    pub port: u16,
    folder: Scratch,
    process: Option<Child>,
}

impl Redis {
    /// Starts an empty server and waits until it responds.
    pub fn start() -> Redis {
        Redis::with_settings("")
    }

    /// Like `start`, with extra lines for `redis.conf`.
    pub fn with_settings(settings: &str) -> Redis {
        let port = free_port();
        let folder = Scratch::new("redis");
        let settings = format!("bind 127.0.0.1\nport {port}\nrequirepass {PASSWORD}\nsave ''\n{settings}");
        fs::write(folder.join("redis.conf"), settings).expect("the folder can be written");
        let mut server = Redis { port, folder, process: None };
        server.restart();
        server
    }

    /// Returns the connection URL, with the password.
    pub fn url(&self) -> String {
        format!("redis://:{PASSWORD}@127.0.0.1:{}", self.port)
    }

    /// Runs a command and returns the output of `redis-cli`.
    pub fn command(&self, words: &[&str]) -> String {
        self.try_command(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Saves the data and stops the server.
    pub fn stop(&mut self) {
        self.command(&["SAVE"]);
        self.kill();
    }

    /// Starts the server on the same port and waits until it responds.
    pub fn restart(&mut self) {
        assert!(self.process.is_none(), "it runs");
        let process = Tool::Redis
            .command("redis-server")
            .arg("redis.conf")
            .current_dir(&self.folder)
            .stdout(Stdio::null())
            .spawn();
        self.process = Some(process.expect("redis-server is installed"));
        let began = Instant::now();
        while let Err(error) = self.try_command(&["DBSIZE"]) {
            assert!(began.elapsed() < START_LIMIT, "redis-server does not start: {error}");
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn try_command(&self, words: &[&str]) -> Result<String, String> {
        let mut client = Tool::Redis.command("redis-cli");
        client.env("REDISCLI_AUTH", PASSWORD).args(["-e", "-h", "127.0.0.1", "-p", &self.port.to_string()]);
        let output = client.args(words).output().expect("redis-cli is installed");
        let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            _ = process.kill();
            _ = process.wait();
        }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        self.kill();
    }
}
