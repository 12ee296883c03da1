//! Classifies errors by the messages of `ssh` and of programs on the host.

use muster_provider::ProviderError;

/// An error on a host, or in the connection to it.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{host}: {problem}{}", if detail.is_empty() { String::new() } else { format!(" ({detail})") })]
pub struct SshError {
    /// The host as the caller named it.
    pub host: String,
    pub problem: Problem,
    /// The line of the message that shows the problem.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("cannot run `ssh`")]
    NoProgram,
    #[error("invalid settings of `ssh`")]
    Settings,
    #[error("unknown host name")]
    UnknownName,
    #[error("host unreachable")]
    Unreachable,
    #[error("connection closed before the log-in")]
    Busy,
    #[error("log-in refused")]
    Denied,
    #[error("wrong password for the log-in")]
    PasswordWrong,
    #[error("you have no key that could be installed")]
    NoKey,
    #[error("the key was installed, but does not log in")]
    KeyIgnored,
    #[error("log-in refused after too many keys")]
    TooManyKeys,
    #[error("unknown host key")]
    HostKeyUnknown,
    #[error("the host key has changed")]
    HostKeyChanged,
    #[error("connection lost")]
    Lost,
    #[error("too few sessions allowed per connection")]
    TooFewSessions,
    #[error("the account cannot run commands")]
    NoShell,
    #[error("the account is not root, and there is no `sudo`")]
    NoSudo,
    #[error("`sudo` requires a password")]
    SudoPassword,
    #[error("wrong password for `sudo`")]
    SudoPasswordWrong,
    #[error("the account may not use `sudo`")]
    SudoRefused,
    #[error("disk full")]
    DiskFull,
    #[error("read-only file system")]
    ReadOnly,
    #[error("the agent's file system does not allow running programs")]
    NoExecute,
    #[error("no agent for this processor architecture")]
    Architecture,
    #[error("packages can only be installed with apt, dnf or yum")]
    Packages,
    #[error("the clock is wrong")]
    Clock,
    #[error("a command failed")]
    Failed,
}

/// Messages of `ssh`, the most specific first: a refused key of a jump host also ends the connection through it.
const CONNECTION: [(&str, Problem); 26] = [
    ("has changed and you have requested", Problem::HostKeyChanged),
    ("IDENTIFICATION HAS CHANGED", Problem::HostKeyChanged),
    ("Host key verification failed", Problem::HostKeyUnknown),
    ("host key is known for", Problem::HostKeyUnknown),
    ("Too many authentication failures", Problem::TooManyKeys),
    ("Permission denied", Problem::Denied),
    ("No more authentication methods", Problem::Denied),
    ("Bad configuration option", Problem::Settings),
    ("Bad owner or permissions", Problem::Settings),
    ("bad configuration options", Problem::Settings),
    ("No such file or directory", Problem::Settings),
    ("Could not resolve hostname", Problem::UnknownName),
    ("Session open refused", Problem::TooFewSessions),
    ("Connection refused", Problem::Unreachable),
    ("Connection timed out", Problem::Unreachable),
    ("timed out", Problem::Unreachable),
    ("No route to host", Problem::Unreachable),
    ("Network is unreachable", Problem::Unreachable),
    ("open failed", Problem::Unreachable),
    ("kex_exchange_identification", Problem::Busy),
    ("ssh_exchange_identification", Problem::Busy),
    ("Connection closed by", Problem::Busy),
    ("Connection reset by", Problem::Busy),
    ("Broken pipe", Problem::Lost),
    ("closed by remote host", Problem::Lost),
    ("not responding", Problem::Lost),
];

/// Messages of programs on the host.
const COMMAND: [(&str, Problem); 19] = [
    ("incorrect password", Problem::SudoPasswordWrong),
    ("Sorry, try again", Problem::SudoPasswordWrong),
    ("a password is required", Problem::SudoPassword),
    ("must have a tty", Problem::SudoRefused),
    ("not in the sudoers", Problem::SudoRefused),
    ("I can't do that", Problem::SudoRefused),
    ("may not run sudo", Problem::SudoRefused),
    ("is not allowed to execute", Problem::SudoRefused),
    ("have the setuid bit set", Problem::SudoRefused),
    ("effective uid is not 0", Problem::SudoRefused),
    ("account validation failure", Problem::SudoRefused),
    ("sudo: not found", Problem::NoSudo),
    ("sudo: command not found", Problem::NoSudo),
    ("No space left on device", Problem::DiskFull),
    ("Disk quota exceeded", Problem::DiskFull),
    ("Read-only file system", Problem::ReadOnly),
    ("account is currently not available", Problem::NoShell),
    ("account is not available", Problem::NoShell),
    ("This service allows sftp connections only", Problem::NoShell),
];

impl Problem {
    /// How to solve the problem.
    pub fn hint(self) -> &'static str {
        match self {
            Self::NoProgram => "install OpenSSH's client: package openssh-client",
            Self::Settings => "check ~/.ssh/config: `ssh -G HOST` prints the resulting settings",
            Self::UnknownName => "use its address, or set `HostName` in ~/.ssh/config",
            Self::Unreachable => "check that it is switched on, that sshd runs, and that no firewall blocks the port",
            Self::Busy => {
                "the host may be booting, block this address for a while after failed log-ins (`PerSourcePenalties` in \
                 sshd_config), or have too many connections (`MaxStartups`)"
            }
            Self::Denied => {
                "check user and key with `ssh HOST`; a key with a passphrase must be in the agent (`ssh-add`); \
                 for a password, run `muster up` in a terminal"
            }
            Self::PasswordWrong => "test it with `ssh HOST`; hosts with different passwords need one `up` each",
            Self::NoKey => "create one with `ssh-keygen -t ed25519`, or name one as `key`",
            Self::KeyIgnored => {
                "a key with a passphrase must be in the agent (`ssh-add`); on the host, check `PubkeyAuthentication`, \
                 `AuthorizedKeysFile`, and that only the account may write to its home"
            }
            Self::TooManyKeys => "name the key in ~/.ssh/config (`IdentityFile`), with `IdentitiesOnly yes`",
            Self::HostKeyUnknown => "log in once with `ssh HOST`, and compare the fingerprint",
            Self::HostKeyChanged => {
                "this may be an attack; if the host was reinstalled, remove the old key with `ssh-keygen -R` and the name in the message"
            }
            Self::Lost => "run the command again: it continues where it stopped",
            Self::TooFewSessions => "set `MaxSessions` in sshd_config to 10, the default",
            Self::NoShell => "log in as an account that has a shell, and whose password has not expired",
            Self::NoSudo => "log in as root, or install `sudo` there",
            Self::SudoPassword => {
                "run the command in a terminal, or name a secret with the password as `sudo_password`; `plan` does not run a secret's command"
            }
            Self::SudoPasswordWrong => "test it with `sudo -v` on the host",
            Self::SudoRefused => "allow the account `ALL` in the host's sudoers, or log in as root",
            Self::DiskFull => "free disk space on the host: `df -h` shows the usage",
            Self::ReadOnly => "check `dmesg` on the host for disk errors, or mount the file system writable",
            Self::NoExecute => {
                "mount the file system of /usr/local without `noexec`, and allow the program in fapolicyd or SELinux if they forbid it"
            }
            Self::Architecture => muster_provider::PROGRAM_HINT,
            Self::Packages => {
                "install them on the host yourself; if Muster still misses them, remove them from the group's `packages`"
            }
            Self::Clock => "set it, for example with `timedatectl set-ntp true`",
            Self::Failed => "",
        }
    }

    /// Whether retrying may help.
    pub fn is_temporary(self) -> bool {
        matches!(self, Self::Unreachable | Self::Busy | Self::Lost)
    }

    /// Classifies a message of `ssh` about a connection.
    pub(crate) fn of_connection(words: &str) -> (Self, String) {
        // The shared connection to a jump host does not pass on the reason.
        if words.contains("Stdio forwarding request failed") {
            return (Self::Unreachable, "the jump host cannot connect to it, or allows no forwarding".to_owned());
        }
        find(&CONNECTION, words).unwrap_or_else(|| (Self::Lost, last_line(words)))
    }

    /// Classifies a message of a command on the host.
    pub(crate) fn of_command(words: &str) -> (Self, String) {
        find(&COMMAND, words).unwrap_or_else(|| (Self::Failed, last_line(words)))
    }
}

fn find(table: &[(&str, Problem)], words: &str) -> Option<(Problem, String)> {
    table.iter().find_map(|(sign, problem)| {
        let line = words.lines().find(|line| line.contains(sign))?;
        Some((*problem, line.trim_matches(|letter: char| letter == '@' || letter.is_whitespace()).to_owned()))
    })
}

fn last_line(words: &str) -> String {
    words.lines().map(str::trim).rfind(|line| !line.is_empty()).unwrap_or_default().to_owned()
}

impl SshError {
    /// Why `ssh` has ended with these messages before it ran anything.
    pub fn of_login(host: impl std::fmt::Display, messages: &str) -> Self {
        let (problem, detail) = Problem::of_connection(messages);
        Self::new(host, problem, detail)
    }

    pub fn new(host: impl std::fmt::Display, problem: Problem, detail: impl Into<String>) -> Self {
        Self { host: host.to_string(), problem, detail: detail.into() }
    }

    /// The method by which a host that has refused all keys would accept a password.
    pub fn password_method(&self) -> Option<&'static str> {
        let (_, offered) = self.detail.rsplit_once('(').filter(|_| self.problem == Problem::Denied)?;
        ["password", "keyboard-interactive"].into_iter().find(|method| offered.contains(method))
    }

    /// Converts it into an error of a provider.
    pub fn for_provider(self, operation: &'static str) -> ProviderError {
        let make = if self.problem.is_temporary() { ProviderError::temporary } else { ProviderError::permanent };
        make(operation, self.to_string()).hint(self.problem.hint().replace("HOST", &self.host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_ssh_are_told_apart() {
        for (words, problem) in [
            ("ssh: connect to host a port 22: Connection refused", Problem::Unreachable),
            ("a@b: Permission denied (publickey).\nkex_exchange_identification: Connection closed", Problem::Denied),
            ("Host key verification failed.\nConnection closed by UNKNOWN port 65535", Problem::HostKeyUnknown),
            ("ssh: Could not resolve hostname x: Name or service not known", Problem::UnknownName),
            ("kex_exchange_identification: Connection closed by remote host", Problem::Busy),
            ("Received disconnect from 1.2.3.4: 2: Too many authentication failures", Problem::TooManyKeys),
            ("", Problem::Lost),
        ] {
            assert_eq!(Problem::of_connection(words).0, problem, "{words}");
        }
        let changed =
            "@@@@@\n@    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @\nHost key verification failed.";
        let expected = (Problem::HostKeyChanged, "WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!".to_owned());
        assert_eq!(Problem::of_connection(changed), expected);
    }
}
