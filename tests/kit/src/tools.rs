//! Finds the external programs that tests use. `tests/needs.sh` installs them.
//!
//! Invariant: under `./test`, a test can only use the tools that it has declared with `#[needs]`.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::thread::{self, ThreadId};
use std::{env, fs};

/// Set by `./test`. A missing or undeclared tool then fails the test.
pub const NO_SKIP: &str = "RAROG_NO_SKIP";

/// Searched after the `PATH`. Debian installs servers in `sbin`, which is only on root's `PATH`.
pub const SYSTEM_DIRECTORIES: [&str; 4] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"];

/// Another Python on the `PATH` would not see the modules that apt installs.
pub const SYSTEM_PYTHON: &str = "/usr/bin/python3";

static DECLARED: Mutex<Vec<(ThreadId, Tool)>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    Alertmanager,
    /// axe-core, the accessibility checker.
    Axe,
    Chromium,
    ClickHouse,
    Curl,
    /// A Python with the module.
    DuckDb,
    InfluxDb,
    /// The noida-db emulator, and the Python client.
    Kafka,
    Mosquitto,
    /// The server, and the Python client.
    Nats,
    Neovim,
    PgBouncer,
    Postgres,
    Prometheus,
    Promtool,
    Python,
    /// Python's CBOR, MessagePack and Protobuf modules, and `protoc`.
    PythonCodecs,
    Redis,
    /// `script` of util-linux, which runs a command on a pseudo-terminal.
    Script,
    Tmux,
    VictoriaMetrics,
}

impl Tool {
    pub const ALL: [Tool; 21] = [
        Tool::Alertmanager,
        Tool::Axe,
        Tool::Chromium,
        Tool::ClickHouse,
        Tool::Curl,
        Tool::DuckDb,
        Tool::InfluxDb,
        Tool::Kafka,
        Tool::Mosquitto,
        Tool::Nats,
        Tool::Neovim,
        Tool::PgBouncer,
        Tool::Postgres,
        Tool::Prometheus,
        Tool::Promtool,
        Tool::Python,
        Tool::PythonCodecs,
        Tool::Redis,
        Tool::Script,
        Tool::Tmux,
        Tool::VictoriaMetrics,
    ];

    /// Builds a command for one of the tool's programs.
    pub fn command(self, name: &str) -> Command {
        Command::new(self.file(name))
    }

    /// Returns the path of one of the tool's files. Panics if it is missing.
    pub fn file(self, name: &str) -> PathBuf {
        let is_allowed = env::var_os(NO_SKIP).is_none() || self.is_declared();
        assert!(is_allowed, "this test uses {name}; add #[needs({self:?})] above its #[test]");
        self.find(name).unwrap_or_else(|| panic!("{name} is missing; run ./test --setup"))
    }

    /// Allows the current test to use the tool. Called by `#[needs]`.
    #[doc(hidden)]
    pub fn declare(self) {
        DECLARED.lock().expect("no holder panics").push((thread::current().id(), self));
    }

    /// Returns the files that show that the tool is installed, or `None` if any is missing.
    pub fn installed_files(self) -> Option<Vec<PathBuf>> {
        let names: &[&str] = match self {
            Tool::Alertmanager => &["prometheus-alertmanager"],
            Tool::Axe => &["axe.min.js"],
            Tool::Chromium => &["chromedriver"],
            Tool::ClickHouse => &["clickhouse-server"],
            Tool::Curl => &["curl"],
            Tool::DuckDb => &["python", "../complete"],
            Tool::InfluxDb => &["influxd", "influx"],
            Tool::Kafka => &["noida-db-server", "python"],
            Tool::Mosquitto => &["mosquitto", "mosquitto_passwd"],
            Tool::Nats => &["nats-server", "python"],
            Tool::Neovim => &["nvim"],
            Tool::PgBouncer => &["pgbouncer"],
            Tool::Postgres => &["initdb", "pg_ctl", "psql"],
            Tool::Prometheus => &["prometheus"],
            Tool::Promtool => &["promtool"],
            Tool::Python => &[SYSTEM_PYTHON],
            Tool::PythonCodecs => &["protoc", "/usr/include/google/protobuf/timestamp.proto"],
            Tool::Redis => &["redis-server", "redis-cli"],
            Tool::Script => &["script"],
            Tool::Tmux => &["tmux"],
            Tool::VictoriaMetrics => &["victoria-metrics"],
        };
        let mut files: Vec<PathBuf> = names.iter().map(|name| self.find(name)).collect::<Option<_>>()?;
        if self == Tool::PythonCodecs {
            files.extend(python_modules("cbor2, msgpack, google.protobuf")?);
        }
        Some(files)
    }

    fn is_declared(self) -> bool {
        let current = thread::current();
        // libtest names a test's thread after its path. Other threads may belong to any test of this process.
        let is_test = current.name().is_some_and(|name| name.contains("::"));
        let declared = DECLARED.lock().expect("no holder panics");
        declared.iter().any(|&(thread, tool)| tool == self && (thread == current.id() || !is_test))
    }

    fn find(self, name: &str) -> Option<PathBuf> {
        let cached = |directory| Vec::from_iter(cache().map(|cache| cache.join("tools").join(directory)));
        let directories = match self {
            Tool::Alertmanager => cached("alertmanager/usr/bin"),
            Tool::Axe => cached("axe/axe_playwright_python"),
            Tool::ClickHouse => cached("stores/usr/sbin"),
            Tool::Prometheus | Tool::VictoriaMetrics => cached("stores/usr/bin"),
            Tool::DuckDb => cached("duckdb/bin"),
            Tool::InfluxDb => cached("influxdb/usr/bin"),
            Tool::Kafka | Tool::Nats => cached("log-servers/bin"),
            Tool::Promtool => [cached(""), search_path()].concat(),
            Tool::Postgres => newest_debian_postgres().into_iter().chain(search_path()).collect(),
            _ => search_path(),
        };
        directories.into_iter().map(|directory| directory.join(name)).find(|path| path.is_file())
    }
}

/// Returns the directories in which system programs are searched.
pub fn search_path() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let absolute = env::split_paths(&path).filter(|directory| directory.is_absolute());
    absolute.chain(SYSTEM_DIRECTORIES.map(PathBuf::from)).collect()
}

/// The same directory as `RAROG_CACHE` in `tests/needs.sh`.
fn cache() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable("RAROG_CACHE")
        .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("rarog")))
        .or_else(|| Some(variable("HOME")?.join(".cache/rarog")))
}

fn newest_debian_postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max()
}

fn python_modules(modules: &str) -> Option<Vec<PathBuf>> {
    let script = format!("import {modules}\nfor module in [{modules}]: print(module.__file__)");
    let output = Command::new(SYSTEM_PYTHON).args(["-c", &script]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).lines().map(PathBuf::from).collect())
}
