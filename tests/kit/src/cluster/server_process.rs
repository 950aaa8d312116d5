//! A coordinator or worker process, across restarts.

use crate::Process;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout for a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

pub struct ServerProcess {
    pub name: String,
    /// The port of its REST interface.
    pub port: u16,
    /// The state directory.
    pub data: PathBuf,
    directory: PathBuf,
    pub arguments: Vec<String>,
    /// Another build to launch.
    pub program: Option<PathBuf>,
    environment: Vec<(String, String)>,
    starts: u32,
    process: Option<Process>,
    earlier: String,
}

impl ServerProcess {
    pub fn start(directory: &Path, name: &str, port: u16, data: PathBuf, arguments: Vec<String>) -> ServerProcess {
        ServerProcess::start_with(directory, name, port, data, arguments, Vec::new())
    }

    /// Like `start`, with environment variables.
    pub fn start_with(
        directory: &Path,
        name: &str,
        port: u16,
        data: PathBuf,
        arguments: Vec<String>,
        environment: Vec<(String, String)>,
    ) -> ServerProcess {
        let mut server = ServerProcess {
            name: name.into(),
            port,
            data,
            directory: directory.into(),
            arguments,
            environment,
            program: None,
            starts: 0,
            process: None,
            earlier: String::new(),
        };
        server.launch();
        server
    }

    /// Starts the process, which must not be running.
    pub fn launch(&mut self) {
        assert!(self.process.is_none(), "{} is running", self.name);
        self.starts += 1;
        let arguments: Vec<&str> = self.arguments.iter().map(String::as_str).collect();
        let files = format!("{}.{}", self.name, self.starts);
        let environment = self.environment.iter().map(|(name, value)| (name.as_str(), Path::new(value)));
        let environment: Vec<(&str, &Path)> = environment.collect();
        self.process = Some(match &self.program {
            Some(program) => Process::of(program, &self.directory, &files, &arguments, &environment),
            None => Process::rarog_with(&self.directory, &files, &arguments, &environment),
        });
    }

    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().map(Process::pid).expect("it runs")
    }

    /// Returns the CPU time that its process has used.
    pub fn cpu(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("the process is there");
        let fields = stat.rsplit_once(") ").expect("its name is in parentheses").1.split(' ');
        Duration::from_millis(
            10 * fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().expect("a number")).sum::<u64>(),
        )
    }

    /// Returns whether the process was launched and not stopped since. Does not detect crashes.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.with(Process::kill);
        self.mark_exited();
    }

    /// Sends SIGTERM, waits for the process to exit and returns its exit code.
    pub fn stop(&mut self) -> Option<i32> {
        let status = self.with(|process| {
            process.signal("TERM");
            process.wait(STOP_TIMEOUT)
        });
        self.mark_exited();
        status.code()
    }

    /// SIGSTOP.
    pub fn pause(&mut self) {
        self.with(|process| process.signal("STOP"));
    }

    /// SIGCONT.
    pub fn resume(&mut self) {
        self.with(|process| process.signal("CONT"));
    }

    /// Deletes the state directory. The process must not be running.
    pub fn wipe(&mut self) {
        assert!(self.process.is_none(), "{} is running", self.name);
        drop(std::fs::remove_dir_all(&self.data));
    }

    /// Waits for the process to exit on its own and returns its exit code.
    pub fn wait(&mut self, timeout: Duration) -> Option<i32> {
        let status = self.with(|process| process.wait(timeout));
        self.mark_exited();
        status.code()
    }

    /// If the process has exited by itself, returns its exit code, which a signal leaves empty.
    pub fn exit_code(&mut self) -> Option<Option<i32>> {
        let has_exited = !self.process.as_mut()?.is_running();
        has_exited.then(|| self.wait(STOP_TIMEOUT))
    }

    /// Returns the combined log of all launches.
    pub fn log(&self) -> String {
        let now = self.process.as_ref().map(|process| process.stdout() + &process.stderr());
        format!("{}{}", self.earlier, now.unwrap_or_default())
    }

    fn with<T>(&mut self, act: impl FnOnce(&mut Process) -> T) -> T {
        act(self.process.as_mut().unwrap_or_else(|| panic!("{} is not running", self.name)))
    }

    fn mark_exited(&mut self) {
        self.earlier = self.log();
        self.process = None;
    }
}
