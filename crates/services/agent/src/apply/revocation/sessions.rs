//! Finds and closes the connections that a person has to sshd. In a shared account, only its log says whose they are.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_api::access::{Credentials, Session};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::apply::subprocess;
use crate::resources::sshd_settings;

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

/// The messages of sshd about one log-in. Unless its `LogLevel` is `VERBOSE`, it logs only the last of several methods.
#[derive(Debug, Default)]
struct Login(Vec<String>);

impl Login {
    fn has_any(&self, marks: &[String]) -> bool {
        self.0.iter().any(|message| marks.iter().any(|mark| message.contains(mark)))
    }

    /// Whether the fingerprints of all keys that were used are known, and there is one.
    fn names_keys(&self, takes_several_keys: bool) -> bool {
        let names_key = |message: &String| message.contains(" publickey for ") && message.contains(" SHA256:");
        self.0.iter().any(names_key) && (self.0.len() > 1 || !takes_several_keys)
    }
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
        let takes_several_keys = takes_several_keys();

        let session = |(process, account): (i32, &String)| {
            let is_attributed = match logins.get(&process) {
                _ if person.account.as_ref() == Some(account) => true,
                Some(login) if login.has_any(&marks) => true,
                Some(login) if login.names_keys(takes_several_keys) => return None,
                _ => self.runs_program(process).then_some(false)?,
            };
            Some(Session { account: account.clone(), process, is_attributed, is_logged: logins.contains_key(&process) })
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

fn takes_several_keys() -> bool {
    let settings = sshd_settings::read(Path::new("/")).into_iter().filter(|it| it.keyword == "authenticationmethods");
    settings.flat_map(|it| it.arguments).any(|methods| methods.matches("publickey").count() > 1)
}

/// The last log-in that each of these processes has accepted.
fn logins(processes: &[i32]) -> BTreeMap<i32, Login> {
    if processes.is_empty() {
        return BTreeMap::new();
    }
    let mut journal = muster_program::command("journalctl", &["--quiet", "--boot", "--no-pager", "_UID=0"]);
    journal.args(processes.iter().map(|id| format!("_PID={id}")));
    let journal = subprocess::ask(journal).map(|finished| finished.stdout).unwrap_or_default();

    let files = LOGS.iter().filter_map(|path| fs_err::File::open(path).ok());
    let lines = files.flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    read_logins(lines.chain(journal.split(|byte| *byte == b'\n').map(<[u8]>::to_vec)), processes)
}

fn read_logins(lines: impl Iterator<Item = Vec<u8>>, processes: &[i32]) -> BTreeMap<i32, Login> {
    let (mut logins, mut begun) = (BTreeMap::new(), BTreeMap::<i32, Login>::new());
    for line in lines {
        let line = String::from_utf8_lossy(&line);
        let Some((start, message)) = line.split_once("]: ") else { continue };
        let is_last = message.starts_with("Accepted ");
        let id = start.rsplit_once('[').and_then(|(_, id)| id.parse::<i32>().ok());
        let Some(id) = id.filter(|id| processes.contains(id) && (is_last || message.starts_with("Partial "))) else {
            continue;
        };

        let mut login = begun.remove(&id).unwrap_or_default();
        // An earlier process may have had the same id.
        login.0.retain(|earlier| client_in(earlier) == client_in(message));
        login.0.push(message.to_owned());
        let list = if is_last { &mut logins } else { &mut begun };
        list.insert(id, login);
    }
    logins
}

/// `ADDRESS port NUMBER`.
fn client_in(message: &str) -> Option<&str> {
    Some(message.split_once(" from ")?.1.split_once(" ssh2")?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_in_is_somebody_elses_only_if_its_keys_are_logged() {
        let log = "a sshd[1]: Accepted publickey for root from ::1 port 1 ssh2: ED25519 SHA256:bob
            a sshd[2]: Accepted keyboard-interactive/pam for root from ::1 port 2 ssh2
            a sshd[3]: Partial publickey for root from ::1 port 3 ssh2: ED25519 SHA256:ann
            a sshd[4]: Partial publickey for root from ::1 port 9 ssh2: ED25519 SHA256:ann
            a sshd[3]: Accepted password for root from ::1 port 3 ssh2
            a sshd[4]: Accepted password for root from ::1 port 4 ssh2
            a sshd[5]: Accepted publickey for root from ::1 port 5 ssh2: ED25519 MD5:0a";
        let logins = read_logins(log.lines().map(Vec::from), &[1, 2, 3, 4, 5]);
        let those = |holds: fn(&Login) -> bool| -> Vec<i32> {
            logins.iter().filter(|(_, login)| holds(login)).map(|(id, _)| *id).collect()
        };
        assert_eq!(those(|login| login.has_any(&["SHA256:ann".to_owned()])), [3]);
        assert_eq!(those(|login| login.names_keys(false)), [1, 3]);
        assert_eq!(those(|login| login.names_keys(true)), [3]);
    }
}
