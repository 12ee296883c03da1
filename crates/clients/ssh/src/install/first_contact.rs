//! Logs in to a host that accepts only a password, and installs the user's public key there.

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Instant;

use muster_types::Redacted;
use muster_types::shell::quote;
use tokio::process::Command;

use crate::connection::Purpose;
use crate::{Client, Problem, Resolved, Session, SshError, Target};

/// If this variable is set, `ssh` has started the program to get a password, and it must print the value.
pub const PASSWORD_VARIABLE: &str = "MUSTER_ASKPASS_ANSWER";

/// Appends `$key` as a line of its own, unless it is there.
const ADD: &str = r#"umask 077; cd && mkdir -p .ssh || exit 1
file=.ssh/authorized_keys
if grep -qsxF "$key" $file; then exit 0; fi
if [ -s $file ] && [ -n "$(tail -c 1 $file)" ]; then echo >>$file; fi
printf '%s\n' "$key" | cat >>$file || exit 1
sync $file .ssh . 2>/dev/null || :
restorecon .ssh $file 2>/dev/null || :"#;

#[derive(Default)]
pub(crate) struct Passwords {
    pub(crate) password: Option<Redacted<String>>,
    /// Not tried again, because hosts lock accounts after a few attempts.
    pub(crate) refused_by: Vec<Target>,
    /// The hosts that have refused all keys and would take a password, with the time and the error.
    pub(crate) wanted_by: HashMap<Target, (Instant, SshError)>,
}

#[derive(Debug, Clone)]
pub struct PublicKey {
    /// Where it is from, for messages.
    pub name: String,
    /// As in `authorized_keys`.
    pub line: String,
}

/// Makes `ssh` send the password once. Only this user can read the environment of a process.
pub(crate) fn with_password(mut ssh: Command, method: &str, password: &Redacted<String>) -> Command {
    let options = ["BatchMode=no", "NumberOfPasswordPrompts=1", &format!("PreferredAuthentications={method}")];
    ssh.args(options.iter().flat_map(|option| ["-o", option]));
    ssh.env("SSH_ASKPASS", format!("/proc/{}/exe", std::process::id())).env("SSH_ASKPASS_REQUIRE", "force");
    ssh.env(PASSWORD_VARIABLE, password.expose());
    ssh
}

impl Session {
    /// The first key that `ssh` can use for this host without a question: from its key files, or else from the agent.
    pub async fn public_key(&self) -> Result<PublicKey, SshError> {
        let first = self.usable_keys().await.into_iter().next();
        first.ok_or_else(|| SshError::new(self.target(), Problem::NoKey, "one with a passphrase needs `ssh-add`"))
    }

    pub async fn usable_keys(&self) -> Vec<PublicKey> {
        self.resolved().usable_keys(self.target()).await
    }

    /// Appends a line to the account's `authorized_keys`, unless it is there.
    pub async fn authorize(&self, line: &str) -> Result<(), SshError> {
        self.run(&format!("key={}\n{ADD}", quote(line))).await?.text().map(drop)
    }
}

impl Resolved {
    /// The keys that `ssh` can offer to this host without a question.
    pub async fn usable_keys(&self, target: &Target) -> Vec<PublicKey> {
        let mut keys = Vec::new();
        let loaded = output(Command::new("ssh-add").arg("-L")).await;
        let key =
            |name: &str, text: &str| Some(PublicKey { name: name.to_owned(), line: text.lines().next()?.to_owned() });
        for name in &self.identity_files {
            let path = expand_home(name);
            if !path.exists() && !path.with_added_extension("pub").exists() {
                continue;
            }
            let mut text = fs_err::read_to_string(path.with_added_extension("pub")).unwrap_or_default();
            if !text.split_whitespace().nth(1).is_some_and(|key| loaded.contains(key)) {
                text = output(Command::new("ssh-keygen").args(["-y", "-P", "", "-f"]).arg(&path)).await;
            }
            keys.extend(key(name, &text));
        }
        if target.key.is_none() {
            keys.extend(loaded.lines().filter_map(|line| key("of ssh-agent", line)));
        }
        keys
    }
}

pub(crate) fn expand_home(name: &str) -> PathBuf {
    let below_home = name.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    below_home.unwrap_or_else(|| PathBuf::from(name))
}

/// Empty if the program fails.
pub(crate) async fn output(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await.ok();
    output
        .filter(|output| output.status.success())
        .and_then(|output| String::from_utf8(output.stdout).ok())
        .unwrap_or_default()
}

impl Client {
    /// Adds the key to the account's `authorized_keys`, and checks that a new log-in needs no password.
    pub async fn install_key(&self, target: &Target, key: &PublicKey) -> Result<(), SshError> {
        let session = self.connect(target).await?;
        session.authorize(&key.line).await?;
        match self.open(self.settings().command(), target, Purpose::Commands, session.jump()).await {
            Err(error) if error.problem == Problem::Denied => {
                Err(SshError::new(target, Problem::KeyIgnored, &key.name))
            }
            result => result.map(drop),
        }
    }
}
