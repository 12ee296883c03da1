//! Starts Debian's `PostgreSQL` for one test, with the database `muster` of an ordinary role.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use muster_sql::{Key, Server, Settings};
use muster_stdx::{FileLock, LockMode, write_atomic};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use tempfile::TempDir;

use super::{Certificate, TOOLS};
use crate::{PATIENCE, Running, Sandbox, free_port, skipped, wait_for};

const WRITABLE: &str = "the test's folder can be written";

/// It ends when this is dropped. It listens in the network of the thread that starts it.
pub struct Postgres {
    folder: TempDir,
    programs: PathBuf,
    host: &'static str,
    port: u16,
    options: Vec<String>,
    process: Option<Child>,
}

impl Postgres {
    pub const PASSWORD: &str = "the-password-of-the-database";
    pub const KEY: &str = "4f0c1d7be2a94356a8d07c3e91b5f62d";

    pub fn start() -> Self {
        Self::start_at("127.0.0.1", None)
    }

    /// With a certificate, it accepts TCP connections only with TLS.
    pub fn start_at(host: &'static str, certificate: Option<&Certificate>) -> Self {
        let folder = tempfile::Builder::new().prefix("muster-postgres-").tempdir().expect(WRITABLE);
        let (programs, port) = (programs(), free_port());
        let mut server = Self { folder, programs, host, port, options: Vec::new(), process: None };
        let data = server.folder.path().join("data");
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(server.template()).arg(&data);
        Running::start(copy).wait().success();
        let kind = if certificate.is_some() { "hostssl" } else { "host" };
        let rules = format!("local all all trust\nlocal replication all trust\n{kind} all all all scram-sha-256\n");
        fs_err::write(data.join("pg_hba.conf"), rules).expect(WRITABLE);
        if let Some(certificate) = certificate {
            for (from, name) in [(certificate.file(), "server.crt"), (certificate.key(), "server.key")] {
                write_atomic(&data.join(name), &fs_err::read(from).expect(WRITABLE), 0o600).expect(WRITABLE);
            }
            server.options.push("--ssl=on".to_owned());
        }
        server.start_again();
        server.psql("postgres", &format!("CREATE ROLE muster LOGIN PASSWORD '{}'", Self::PASSWORD));
        server.psql("postgres", "CREATE DATABASE muster OWNER muster");
        server
    }

    /// Restarts a server with TLS, so that roles log in with certificates of this CA instead of passwords.
    pub fn require_client_certificates(&mut self, authority: &Path) {
        let rules = "local all all trust\nhostssl all all all cert\n";
        fs_err::write(self.folder.path().join("data/pg_hba.conf"), rules).expect(WRITABLE);
        fs_err::copy(authority, self.folder.path().join("data/clients.crt")).expect(WRITABLE);
        self.options.push("--ssl_ca_file=clients.crt".to_owned());
        self.start_again();
    }

    /// Starts a streaming replica.
    pub fn replica(&self, port: u16) -> Self {
        let folder = tempfile::Builder::new().prefix("muster-postgres-").tempdir().expect(WRITABLE);
        let data = folder.path().join("data").display().to_string();
        self.client("pg_basebackup", &["--no-sync", "--checkpoint=fast", "--write-recovery-conf", "--pgdata", &data]);
        let (programs, options) = (self.programs.clone(), self.options.clone());
        let mut replica = Self { folder, programs, host: self.host, port, options, process: None };
        replica.start_again();
        replica
    }

    /// A replica gets no further commits.
    pub fn fall_behind(&self) {
        self.psql("postgres", "ALTER SYSTEM SET primary_conninfo = ''");
        self.psql("postgres", "SELECT pg_reload_conf()");
        wait_for("the end of the stream", PATIENCE, || {
            self.psql("postgres", "SELECT pid FROM pg_stat_wal_receiver").is_empty().then_some(())
        });
    }

    pub fn promote(&self) {
        assert_eq!(self.psql("postgres", "SELECT pg_promote()"), "t");
    }

    /// Ends it after its replicas have got all commits.
    pub fn shut_down(&mut self) {
        self.end(Signal::SIGINT);
    }

    /// Variables for a script: `data`, `port` and `tools`.
    pub fn for_script(&self) -> String {
        format!("data={}/data port={} tools={TOOLS}\n", self.folder.path().display(), self.port)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Without the password.
    pub fn url(&self) -> String {
        format!("postgres://muster@{}:{}/muster", self.host, self.port)
    }

    /// Connects as another process would.
    pub fn open(&self) -> Server {
        let home = self.folder.path().display().to_string();
        let variables = [("HOME", home.as_str()), ("PGPASSWORD", Self::PASSWORD)];
        let variable =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        let settings = Settings::new(&self.url(), &variable).expect("the URL is valid");
        Server::open(settings, &Key::new(Self::KEY.as_bytes())).expect("the database can be used")
    }

    /// Gives the sandbox a password file, and the key as `store.key` in its working folder. Returns the path of the key.
    pub fn admit(&self, sandbox: &Sandbox) -> PathBuf {
        let (key, passwords) = (sandbox.work().join("store.key"), format!("*:*:*:muster:{}\n", Self::PASSWORD));
        write_atomic(&sandbox.root().join("home/.pgpass"), passwords.as_bytes(), 0o600).expect(WRITABLE);
        write_atomic(&key, Self::KEY.as_bytes(), 0o600).expect(WRITABLE);
        key
    }

    /// Makes all commands of the sandbox use this database.
    pub fn configure(&self, sandbox: Sandbox) -> Sandbox {
        let key = self.admit(&sandbox).display().to_string();
        sandbox.with_variable("MUSTER_STORE", self.url()).with_variable("MUSTER_STORE_KEY_FILE", key)
    }

    /// The whole database as SQL.
    pub fn dump(&self) -> String {
        self.client("pg_dump", &["muster"])
    }

    /// Replaces the database by a dump.
    pub fn load(&self, dump: &str) {
        let file = self.folder.path().join("dump.sql");
        fs_err::write(&file, dump).expect(WRITABLE);
        self.psql("muster", "DROP SCHEMA muster CASCADE");
        self.client("psql", &["-X", "-v", "ON_ERROR_STOP=1", "-f", &file.display().to_string(), "muster"]);
    }

    /// Ends it without a checkpoint, like a crash.
    pub fn stop(&mut self) {
        self.end(Signal::SIGQUIT);
    }

    fn end(&mut self, signal: Signal) {
        if let Some(mut process) = self.process.take() {
            // It may have ended by itself.
            kill(Pid::from_raw(process.id().cast_signed()), signal).ok();
            process.wait().expect("a process of ours can be waited for");
        }
    }

    /// Does the work, and then returns to the files from before it, as the restore of a disk's snapshot does.
    pub fn undo(&mut self, work: impl FnOnce()) {
        let (data, copy) = (self.folder.path().join("data"), self.folder.path().join("snapshot"));
        self.stop();
        let mut command = Command::new("cp");
        command.arg("-a").arg(&data).arg(&copy);
        Running::start(command).wait().success();
        self.start_again();
        work();
        self.stop();
        fs_err::remove_dir_all(&data).and_then(|()| fs_err::rename(copy, data)).expect(WRITABLE);
        self.start_again();
    }

    pub fn start_again(&mut self) {
        self.stop();
        let (folder, log_file) = (self.folder.path().to_owned(), self.folder.path().join("log.txt"));
        let log = fs_err::File::create(&log_file).expect(WRITABLE).into_parts().0;
        let mut command = self.server_program("postgres");
        command.arg("-D").arg(folder.join("data")).arg("-k").arg(&folder).args([
            "-h",
            self.host,
            "-p",
            &self.port.to_string(),
        ]);
        // Shared memory stays in the folder, so that a crash leaves none.
        command.args(["--dynamic_shared_memory_type=mmap", "--jit=off"]).args(&self.options);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = self.process.insert(command.spawn().expect("PostgreSQL can be started"));
        wait_for("PostgreSQL", PATIENCE, || {
            let log = fs_err::read_to_string(&log_file).unwrap_or_default();
            assert!(matches!(process.try_wait(), Ok(None)), "PostgreSQL has ended: {log}");
            log.contains("database system is ready to accept").then_some(())
        });
    }

    /// A new database cluster, which all tests of this user share, since `initdb` takes seconds.
    fn template(&self) -> PathBuf {
        let version = self.programs.parent().and_then(Path::file_name).unwrap_or_default().display();
        let folder = std::env::temp_dir().join(format!("muster-testkit-postgres-{version}-{}", geteuid()));
        muster_stdx::create_private_dir(&folder).expect(WRITABLE);
        let _lock =
            FileLock::acquire(fs_err::File::open(&folder).expect(WRITABLE), LockMode::Exclusive).expect(WRITABLE);
        let (template, unfinished) = (folder.join("template"), folder.join("unfinished"));
        if !template.exists() {
            fs_err::remove_dir_all(&unfinished).ok();
            let mut initdb = self.server_program("initdb");
            initdb
                .args(["--username=admin", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync"])
                .arg(&unfinished);
            Running::start(initdb).wait().success();
            fs_err::rename(unfinished, &template).expect(WRITABLE);
        }
        template
    }

    /// Runs a statement as the superuser, and returns its rows.
    pub fn psql(&self, database: &str, sql: &str) -> String {
        self.client("psql", &["-XAtc", sql, database]).trim().to_owned()
    }

    fn client(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = self.prepared(Command::new(self.programs.join(program)));
        command.arg("-h").arg(self.folder.path()).args(["-U", "admin", "-p", &self.port.to_string()]).args(arguments);
        Running::start(command).wait().success().stdout
    }

    /// The server refuses to run as root, so root gets another number in a user namespace.
    fn server_program(&self, program: &str) -> Command {
        if !geteuid().is_root() {
            return self.prepared(Command::new(self.programs.join(program)));
        }
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-user=65534", "--map-group=65534"]).arg(self.programs.join(program));
        self.prepared(command)
    }

    fn prepared(&self, mut command: Command) -> Command {
        command.env_clear().env("PATH", "/usr/bin:/bin").current_dir(self.folder.path());
        if self.programs.starts_with(TOOLS) {
            command.env("LD_LIBRARY_PATH", format!("{TOOLS}/usr/lib/{}-linux-gnu", std::env::consts::ARCH));
        }
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Those that `cargo xtask test` has unpacked, else those of the machine.
fn programs() -> PathBuf {
    let versions =
        [TOOLS, "/"].into_iter().flat_map(|root| fs_err::read_dir(Path::new(root).join("usr/lib/postgresql")));
    let mut folders = versions.flatten().flatten().map(|version| version.path().join("bin"));
    let found = folders.find(|folder| folder.join("postgres").exists() && folder.join("psql").exists());
    found.unwrap_or_else(|| skipped("PostgreSQL is not unpacked; `cargo xtask setup` does it"))
}
