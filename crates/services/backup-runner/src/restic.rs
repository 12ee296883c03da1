//! Runs restic on one repository, and explains its failures. Before version 0.17, they all have the exit code 1.

use std::cell::OnceCell;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use muster_backup::{Access, CACHE_FOLDER, Catalog, Fault, Repository, SERVER_ACCOUNT, SERVER_PORT, Size};
use muster_stdx::{Backoff, create_private_dir, write_whole};
use muster_types::Redacted;
use serde_json::Value;
use tempfile::TempDir;

use crate::Node;
use crate::programs::command;
use crate::scripts::{lines_of, shortened};

/// In the node's own folder: the pinned key of an SFTP server, and the id of the node's key in its repository.
pub(crate) const KNOWN_HOSTS: &str = "known_hosts";
pub(crate) const KEY_HINT: &str = "key-hint";
/// The name of the target in the settings of SSH.
pub(crate) const SSH_ALIAS: &str = "backup-target";
/// restic may end before it has passed on the errors of ssh.
const SSH_LOG: &str = "ssh.log";
const VERSION_MIN: (u32, u32) = (0, 14);
/// As long as a lock of a dead host lasts, and a little longer.
const LOCK_WAIT: Duration = Duration::from_mins(35);

pub(crate) struct Restic<'a> {
    node: &'a Node<'a>,
    pub(crate) repository: &'a Repository,
    pub(crate) password: Redacted<String>,
    /// The account that owns the repository, if that is not root.
    user: Option<Account>,
    /// In memory, with the key and the settings for SSH.
    folder: TempDir,
    version: OnceCell<(u32, u32)>,
}

#[derive(Clone, Copy)]
pub(crate) struct Account {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// A failed call.
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    pub(crate) fault: Fault,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    WrongPassword,
    Locked,
    Other,
}

/// A call that has ended.
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) errors: File,
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        failure.fault
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self { kind: FailureKind::Other, fault }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Fault::from(error).into()
    }
}

impl<'a> Restic<'a> {
    pub(crate) fn of_source(node: &'a Node<'a>) -> Result<Self, Fault> {
        Self::new(node, &node.source()?.repository, None)
    }

    pub(crate) fn new(node: &'a Node<'a>, repository: &'a Repository, user: Option<Account>) -> Result<Self, Fault> {
        create_private_dir(&node.inside("/run"))?;
        let folder = tempfile::Builder::new().prefix("muster-backup-").tempdir_in(node.inside("/run"))?;
        let password = repository.password.clone();
        let restic = Self { node, repository, password, user, folder, version: OnceCell::new() };
        restic.set_up_ssh()?;
        Ok(restic)
    }

    fn set_up_ssh(&self) -> Result<(), Fault> {
        let (user, host, port, key, host_key) = match &self.repository.access {
            Access::Folder { .. } | Access::S3 { .. } => return Ok(()),
            Access::Sftp { user, host, port, key, host_key, .. } => (&**user, host, *port, key, host_key.as_ref()),
            Access::Node { address: Some(host), key, host_key } => {
                (SERVER_ACCOUNT, host, SERVER_PORT, key, Some(host_key))
            }
            Access::Node { address: None, .. } => {
                let cause = format!("the node with {} has not joined", self.repository.place);
                return Err(Fault::new(cause, "run `muster up` for that node first"));
            }
        };
        let file = |name: &str, text: String| {
            let path = self.folder.path().join(name);
            write_whole(&path, text.as_bytes(), 0o600).map(|()| path)
        };
        let key = file("key", format!("{}\n", key.expose().replace('\r', "").trim()))?;
        let known_hosts = match host_key {
            Some(host_key) => file(KNOWN_HOSTS, format!("{SSH_ALIAS} {host_key}\n"))?,
            None => self.node.own(KNOWN_HOSTS),
        };
        // Only the preparation leaves that file empty.
        let is_first_contact = fs_err::metadata(&known_hosts).is_ok_and(|found| found.len() == 0);
        let settings = format!(
            "HostName {host}\nPort {port}\nUser {user}\nIdentityFile {}\nIdentitiesOnly yes\nIdentityAgent none\n\
             HostKeyAlias {SSH_ALIAS}\nUserKnownHostsFile {}\nGlobalKnownHostsFile /dev/null\nStrictHostKeyChecking {}\n\
             UpdateHostKeys no\nCheckHostIP no\nBatchMode yes\nLogLevel ERROR\nConnectTimeout 30\nServerAliveInterval 30\n",
            key.display(),
            known_hosts.display(),
            if is_first_contact { "accept-new" } else { "yes" }
        );
        Ok(file("ssh", settings).map(drop)?)
    }

    /// Passwords and credentials go into its environment, which other accounts cannot read.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut restic = command(&self.node.settings.program);
        restic.env("RESTIC_PASSWORD", self.password.expose()).env("RESTIC_PROGRESS_FPS", "0.2");
        restic.env("RESTIC_KEY_HINT", fs_err::read_to_string(self.node.own(KEY_HINT)).unwrap_or_default());
        let [settings, log] = ["ssh", SSH_LOG].map(|name| self.folder.path().join(name));
        fs_err::remove_file(&log).ok();
        let ssh = format!("ssh -F {} -E {} {SSH_ALIAS}", settings.display(), log.display());
        let repository = match &self.repository.access {
            Access::Folder { path } => format!("local:{path}"),
            Access::Sftp { path, .. } => {
                restic.arg("--option").arg(format!("sftp.command={ssh} -s sftp"));
                format!("sftp:{SSH_ALIAS}:{}", path.strip_prefix("/~/").unwrap_or(path))
            }
            Access::S3 { url, region, access_key, secret_key } => {
                restic.env("AWS_ACCESS_KEY_ID", access_key.expose()).env("AWS_SECRET_ACCESS_KEY", secret_key.expose());
                restic.envs(region.iter().map(|region| ("AWS_DEFAULT_REGION", region)));
                format!("s3:{url}")
            }
            Access::Node { .. } => {
                restic.arg("--option").arg(format!("rclone.program={ssh}"));
                "rclone:".to_owned()
            }
        };
        restic.env("RESTIC_REPOSITORY", repository).env("RESTIC_CACHE_DIR", self.node.inside(CACHE_FOLDER));
        if let Some(user) = &self.user {
            restic.uid(user.uid).gid(user.gid).arg("--no-cache");
        }
        restic.args(words);
        restic
    }

    /// Passes each line of its output to `on_line`.
    pub(crate) fn stream(
        &self,
        mut restic: Command,
        input: &[u8],
        mut on_line: impl FnMut(&[u8]),
    ) -> Result<Ended, Failure> {
        let errors = tempfile::tempfile_in(self.folder.path())?;
        restic.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors.try_clone()?);
        let mut child = restic.spawn().map_err(|error| self.cannot_start(&error))?;
        // It prints little before it has read this. If it ends instead, its errors say why.
        child.stdin.take().map(|mut stdin| stdin.write_all(input));
        for line in child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).split(b'\n')) {
            on_line(&line?);
        }
        Ok(Ended { code: child.wait()?.code(), errors })
    }

    pub(crate) fn output(&self, restic: Command, input: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut output = Vec::new();
        let ended = self.stream(restic, input, |line| output.extend(line.iter().chain(b"\n")))?;
        if ended.code == Some(0) { Ok(output) } else { Err(self.failure(&ended)) }
    }

    pub(crate) fn run(&self, words: &[&str]) -> Result<Vec<u8>, Failure> {
        self.output(self.command(words), b"")
    }

    pub(crate) fn json<T: serde::de::DeserializeOwned>(&self, words: &[&str]) -> Result<T, Failure> {
        let output = self.run(&[&["--no-lock", "--json"], words].concat())?;
        // The parser's own message may quote a secret.
        let unreadable =
            |_| Fault::new(format!("cannot parse the output of `restic {}`", words[0]), "report this as a bug");
        Ok(serde_json::from_slice(&output).map_err(unreadable)?)
    }

    /// Removes the locks of dead processes, and waits for the others.
    pub(crate) fn when_unlocked<T>(&self, mut call: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
        let mut backoff = Backoff::from_millis(1000, 60_000).within(LOCK_WAIT);
        loop {
            match call() {
                Err(failure) if failure.kind == FailureKind::Locked && backoff.wait_blocking() => {
                    self.node.progress(failure.fault.cause);
                    self.run(&["unlock"])?;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn catalog(&self) -> Result<Catalog, Failure> {
        Ok(Catalog::new(self.json::<Option<_>>(&["snapshots"])?.unwrap_or_default()))
    }

    pub(crate) fn version(&self) -> Result<(u32, u32), Fault> {
        if let Some(version) = self.version.get() {
            return Ok(*version);
        }
        let text = String::from_utf8_lossy(&self.run(&["version"])?).into_owned();
        let mut numbers = text.split([' ', '.']).skip(1).map_while(|number| number.parse().ok());
        match numbers.next().zip(numbers.next()) {
            Some(version) if version >= VERSION_MIN => Ok(*self.version.get_or_init(|| version)),
            _ => Err(Fault::new(
                format!("backups need restic 0.14 or later, but the node has `{}`", shortened(text.trim())),
                "install a later one, and name it as `program` under `backup`",
            )),
        }
    }

    /// Restores a snapshot, or one path of it, below a folder. Takes no lock, which a full target could not store.
    pub(crate) fn restore(&self, snapshot: &str, path: Option<&Path>, folder: &Path, label: &str) -> Result<(), Fault> {
        let mut restic = self.command(&["--no-lock", "--json", "restore", snapshot]);
        restic.arg("--target").arg(folder);
        restic.args(path.into_iter().flat_map(|path| ["--include".to_owned(), pattern_of(path)]));
        restic.args((self.version()? >= (0, 15)).then_some("--sparse"));
        self.node.progress(label);
        let ended = self.stream(restic, b"", |line| self.show_progress(label, line))?;
        if ended.code != Some(0) || lines_of(&ended.errors)?.any(|line| line.starts_with("ignoring error")) {
            return Err(self.failure(&ended).fault);
        }
        Ok(())
    }

    /// Passes the path and the size of each regular file to `on_file`.
    pub(crate) fn list_files(
        &self,
        snapshot: &str,
        path: &Path,
        mut on_file: impl FnMut(&str, u64),
    ) -> Result<(), Fault> {
        let mut restic = self.command(&["--no-lock", "--json", "ls", "--recursive", snapshot]);
        restic.arg(path);
        let ended = self.stream(restic, b"", |line| {
            let entry: Value = serde_json::from_slice(line).unwrap_or_default();
            if let Some(path) = entry["path"].as_str().filter(|_| entry["type"] == "file") {
                on_file(path, entry["size"].as_u64().unwrap_or_default());
            }
        })?;
        if ended.code == Some(0) { Ok(()) } else { Err(self.failure(&ended).fault) }
    }

    pub(crate) fn bytes_below(&self, snapshot: &str, path: &Path) -> Result<u64, Fault> {
        let mut bytes = 0;
        self.list_files(snapshot, path, |_, size| bytes += size)?;
        Ok(bytes)
    }

    pub(crate) fn show_progress(&self, label: &str, line: &[u8]) {
        let status: Value = serde_json::from_slice(line).unwrap_or_default();
        let number = |keys: [&str; 2]| keys.iter().find_map(|key| status[*key].as_u64()).unwrap_or_default();
        let done =
            Size { bytes: number(["bytes_done", "bytes_restored"]), files: number(["files_done", "files_restored"]) };
        if status["message_type"] == "status" && done.bytes > 0 {
            let percent = status["percent_done"].as_f64().unwrap_or_default() * 100.0;
            self.node.progress(format!("{label}: {done}, {percent:.0} %"));
        }
    }

    pub(crate) fn cannot_start(&self, error: &io::Error) -> Fault {
        let cause = format!("cannot run {}: {error}", self.node.settings.program);
        Fault::new(cause, "install restic on the node, or correct `program` under `backup`")
    }

    pub(crate) fn failure(&self, ended: &Ended) -> Failure {
        let lines = lines_of(&ended.errors).into_iter().flatten().take(10_000);
        let log = fs_err::read_to_string(self.folder.path().join(SSH_LOG)).unwrap_or_default();
        let of_ssh = log.lines().map(|line| format!("ssh: {}", line.trim().trim_start_matches("ssh: ")));
        let lines: Vec<String> = of_ssh.chain(lines).map(|line| message_of(&line)).collect();
        let has = |text: &str| lines.iter().any(|line| line.to_lowercase().contains(text));
        let line_with = |text: &str| lines.iter().find(|line| line.contains(text));
        let detail = line_with("ssh:").or(line_with("ignoring error")).or(line_with("Fatal:")).or(lines.last());
        let detail = detail.map_or("restic was ended by a signal", |line| line.trim_start_matches("Fatal: "));
        let place = &self.repository.place;

        let authorise = match &self.repository.access {
            Access::Sftp { user, public_key, .. } => {
                format!("add this to the authorized_keys of {user} there: {public_key}")
            }
            _ => "run `muster up` for that node".to_owned(),
        };
        let mut kind = FailureKind::Other;
        let (cause, remedy) = if has("wrong password") {
            kind = FailureKind::WrongPassword;
            (format!("the password does not open {place}"), "run `muster up` with the password of these backups")
        } else if has("already locked") {
            kind = FailureKind::Locked;
            let holder = line_with(" by PID").and_then(|line| line.split_once(" by ")).map(|(_, holder)| holder);
            let remedy = "end that process if it hangs; the lock of a dead one ends after 30 minutes";
            (format!("{place} is locked by {}", holder.unwrap_or("another process")), remedy)
        } else if has("no space left") || has("quota exceeded") {
            let remedy =
                "make room there and on the node; with less under `keep`, run `muster data backups run --prune`";
            (format!("there is no room for {place}: {detail}"), remedy)
        } else if has("host key verification failed") {
            let remedy = "if the server has a new key, write it as `host_key` under `backup`, and run `muster up`";
            (format!("the server of {place} does not have the pinned host key"), remedy)
        } else if has("permission denied (") {
            (format!("the server of {place} refuses the key"), authorise.as_str())
        } else if has("is there a repository") || has("unable to open repo") {
            let remedy = "bring the target back; if its backups are lost for good, run `muster up --new-repository`";
            (format!("{place} cannot be opened: {detail}"), remedy)
        } else {
            (format!("restic has failed on {place}: {detail}"), "check the target, its free space and the node's disks")
        };
        Failure { kind, fault: Fault::new(cause, remedy) }
    }
}

/// Later versions also print their errors as JSON.
fn message_of(line: &str) -> String {
    let parsed: Value = serde_json::from_str(line).unwrap_or_default();
    let message = parsed["message"].as_str().or(parsed["error"]["message"].as_str());
    shortened(&message.unwrap_or(line).replace('\n', "; "))
}

/// A pattern that matches only this path.
pub(crate) fn pattern_of(path: &Path) -> String {
    let escape = |letter: char| "\\*?[".contains(letter).then_some('\\').into_iter().chain([letter]);
    path.to_string_lossy().chars().flat_map(escape).collect()
}
