//! Finds and closes the connections that a person has to sshd. In a shared account, only its log says whose they are.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};

use muster_api::access::{Credentials, Session};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The oldest first.
const LOGS: [&str; 3] = ["/var/log/auth.log.1", "/var/log/auth.log", "/var/log/secure"];

/// The processes of this machine, without those of containers.
pub(super) struct Processes(BTreeMap<i32, Process>);

struct Process {
    parent: i32,
    uid: u32,
    /// Set for the processes of sshd that serve a connection.
    account: Option<String>,
}

impl Processes {
    pub(super) fn list() -> Self {
        let namespace = |process: &str| fs_err::read_link(format!("/proc/{process}/ns/pid")).ok();
        let own = namespace("self");
        let read = |entry: fs_err::DirEntry| {
            let id: i32 = entry.file_name().to_str()?.parse().ok()?;
            let stat = fs_err::read_to_string(entry.path().join("stat")).ok()?;
            let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
            let title = fs_err::read(entry.path().join("cmdline")).ok().filter(|title| !title.is_empty())?;
            let account = account_in(&String::from_utf8_lossy(&title));
            let process = Process { parent, uid: entry.metadata().ok()?.uid(), account };
            namespace(&id.to_string()).is_none_or(|found| Some(found) == own).then_some((id, process))
        };
        Self(fs_err::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect())
    }

    pub(super) fn count_of(&self, uid: u32) -> usize {
        self.0.values().filter(|process| process.uid == uid && process.account.is_none()).count()
    }

    /// Those of the person, and those that run a program and could be anybody's.
    pub(super) fn sessions(&self, person: &Credentials) -> Vec<Session> {
        let mut marks: Vec<String> =
            person.keys.iter().filter_map(|key| muster_pki::named::ssh_fingerprint(key)).collect();
        marks.extend(person.certificates.iter().map(|name| format!(" ID {name} (serial")));
        let is_first = |process: &Process| self.0.get(&process.parent).is_none_or(|parent| parent.account.is_none());
        let first = self.0.iter().filter(|(_, process)| process.uid == 0 && is_first(process));
        let first: BTreeMap<i32, &String> = first.filter_map(|(id, it)| Some((*id, it.account.as_ref()?))).collect();
        let logins = logins(&first.keys().copied().collect::<Vec<_>>());

        let session = |(process, account): (i32, &String)| {
            let is_attributed = match logins.get(&process) {
                _ if person.account.as_ref() == Some(account) => true,
                Some(line) => marks.iter().any(|mark| line.contains(mark)).then_some(true)?,
                None => self.runs_program(process).then_some(false)?,
            };
            Some(Session { account: account.clone(), process, is_attributed })
        };
        first.into_iter().filter_map(session).collect()
    }

    fn runs_program(&self, id: i32) -> bool {
        self.0.iter().any(|(child, it)| it.parent == id && (it.account.is_none() || self.runs_program(*child)))
    }

    /// Programs on its terminal get a hangup. Others go on, since they may be work.
    pub(super) fn close(&self, id: i32) {
        for (own, _) in self.0.iter().filter(|(own, it)| it.account.is_some() && (**own == id || it.parent == id)) {
            // It may have ended.
            kill(Pid::from_raw(*own), Signal::SIGKILL).ok();
        }
    }
}

/// Reads titles such as `sshd: alice [priv]` and `sshd-session: root@pts/0`.
fn account_in(title: &str) -> Option<String> {
    let rest = title.strip_prefix("sshd: ").or_else(|| title.strip_prefix("sshd-session: "))?;
    let word = rest.split([' ', '\0']).next().filter(|word| !word.starts_with('[') && !rest.contains("[listener]"))?;
    let is_monitor = rest.contains("[priv]");
    Some(word.rsplit_once('@').filter(|_| !is_monitor).map_or(word, |(account, _)| account).to_owned())
}

/// The last line in which each of these processes has accepted a log-in.
fn logins(processes: &[i32]) -> BTreeMap<i32, String> {
    if processes.is_empty() {
        return BTreeMap::new();
    }
    let mut journal = Command::new("journalctl");
    journal.args(["--quiet", "--boot", "--no-pager", "_UID=0"]).args(processes.iter().map(|id| format!("_PID={id}")));
    let journal = journal.stdin(Stdio::null()).output().map(|output| output.stdout).unwrap_or_default();

    let files = LOGS.iter().filter_map(|path| fs_err::File::open(path).ok());
    let lines = files.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    let login = |line: Vec<u8>| {
        let line = String::from_utf8_lossy(&line);
        let (start, message) = line.split_once("]: ").filter(|(_, message)| message.starts_with("Accepted "))?;
        let id = start.rsplit_once('[')?.1.parse().ok().filter(|id| processes.contains(id))?;
        Some((id, message.to_owned()))
    };
    lines.chain(journal.split(|byte| *byte == b'\n').map(<[u8]>::to_vec)).filter_map(login).collect()
}
