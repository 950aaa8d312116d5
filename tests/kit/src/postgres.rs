//! A per-test PostgreSQL server in a temporary directory.
//!
//! Logins over TCP use SCRAM. Invariant: dropping it stops the server and removes the directory.

use crate::ports::free_port;
use crate::{Scratch, Tool};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::{env, fs};

/// The password of the user `postgres`.
pub const PASSWORD: &str = "hush-hush";
/// The uid to use under root, because PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

pub struct Postgres {
    /// The port on 127.0.0.1.
    pub port: u16,
    folder: Scratch,
    user: Option<u32>,
    pooler: Option<Child>,
}

impl Postgres {
    /// Creates a database and waits until it accepts connections.
    pub fn start() -> Postgres {
        let port = free_port();
        let folder = Scratch::new("postgres");
        let user = (fs::metadata(&folder).expect("it is there").uid() == 0).then_some(NOBODY);
        chown(&folder, user, user).expect("it is ours");
        let mut server = Postgres { port, folder, user, pooler: None };
        let options = "-D . -U postgres -E UTF8 --no-locale --no-sync --auth-local=trust --auth-host=scram-sha-256";
        run(server.program("initdb").args(options.split(' ')));
        let sockets = format!("unix_socket_directories='{}'", server.folder.display());
        let settings = format!("port={port}\nlisten_addresses='127.0.0.1'\n{sockets}\nfsync=off\nshared_buffers=8MB\n");
        server.write("postgresql.conf", settings.as_bytes());
        server.restart();
        server.sql(&format!("ALTER USER postgres PASSWORD '{PASSWORD}'"));
        server
    }

    /// Returns the connection URL, with user, password and database.
    pub fn url(&self) -> String {
        format!("postgres://postgres:{PASSWORD}@127.0.0.1:{}/postgres", self.port)
    }

    /// Starts PgBouncer in transaction mode, and returns its URL.
    pub fn start_pooler(&mut self) -> String {
        let port = free_port();
        let folder = self.folder.display();
        let settings = format!(
            "[databases]\npostgres = host={folder} port={} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\n",
            self.port
        );
        self.write("pgbouncer.ini", settings.as_bytes());
        let pooler =
            self.as_owner(Tool::PgBouncer.command("pgbouncer")).arg("pgbouncer.ini").stderr(Stdio::null()).spawn();
        let pooler = self.pooler.insert(pooler.expect("pgbouncer is installed"));
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(pooler.try_wait().is_ok_and(|ended| ended.is_none()), "pgbouncer has ended");
            std::thread::yield_now();
        }
        format!("postgres://postgres@127.0.0.1:{port}/postgres")
    }

    /// Runs statements and returns one line per row, with `|` between values.
    pub fn sql(&self, sql: &str) -> String {
        let port = self.port.to_string();
        run(self.program("psql").arg("-h").arg(&self.folder).args(["-XAtq", "-p", &port, "-U", "postgres", "-c", sql]))
    }

    /// Writes a file into the data directory, such as `pg_hba.conf` or `server.key`.
    pub fn write(&self, name: &str, content: &[u8]) {
        let path = self.folder.join(name);
        fs::write(&path, content).expect("the folder can be written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
        chown(&path, self.user, self.user).expect("it is ours");
    }

    /// Stops the server and closes its connections, keeping the data.
    pub fn stop(&mut self) {
        run(self.program("pg_ctl").args(["stop", "-D", ".", "-m", "fast"]));
    }

    /// Starts the server on the same port and waits until it accepts connections.
    pub fn restart(&mut self) {
        run(self.program("pg_ctl").args(["start", "-D", ".", "-l", "log"]));
    }

    fn program(&self, name: &str) -> Command {
        self.as_owner(Tool::Postgres.command(name))
    }

    fn as_owner(&self, mut command: Command) -> Command {
        // Variables such as PGHOSTADDR would lead to another server.
        command.current_dir(&self.folder).env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if let Some(mut pooler) = self.pooler.take() {
            _ = (pooler.kill(), pooler.wait());
        }
        // It may be stopped already.
        _ = self.program("pg_ctl").args(["stop", "-D", ".", "-m", "immediate"]).output();
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}
