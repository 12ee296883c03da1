//! Gets root's rights on a host, with `sudo` if the account is not root.

use muster_types::Redacted;

use crate::session::{Rights, Session};
use crate::{Problem, SshError};

/// Tests `sudo` with `/bin/sh`, because its policy may differ for other programs.
const PROBE_SCRIPT: &str = "if [ \"$(id -u)\" = 0 ]; then echo root
elif ! command -v sudo >/dev/null 2>&1; then echo none
elif sudo -k -n /bin/sh -c : 2>/dev/null; then echo free
else echo asks; fi";

impl Session {
    /// Returns the same session with root's rights. The password is only used if `sudo` requires one.
    pub async fn as_root(&self, password: Option<&Redacted<String>>) -> Result<Self, SshError> {
        let answer = self.run(PROBE_SCRIPT).await?.text()?;
        match (answer.trim(), password) {
            ("root", _) => Ok(self.clone()),
            ("free", _) => Ok(self.with_rights(Rights::Sudo(None))),
            ("none", _) => Err(SshError::new(self.name(), Problem::NoSudo, "")),
            (_, None) => Err(self.why_sudo_refuses().await?),
            (_, Some(password)) => {
                let session = self.with_rights(Rights::Sudo(Some(password.clone())));
                // Without further input, which `sudo` would read as a second password.
                let line = format!("{}\n", password.expose());
                let raw = self.execute("sudo -k -S -p '' /bin/sh -c :", line.as_bytes()).await?;
                if raw.code == Some(0) {
                    return Ok(session);
                }
                Err(self.refusal_of_sudo(raw.code, &raw.stderr, Problem::SudoPasswordWrong))
            }
        }
    }

    async fn why_sudo_refuses(&self) -> Result<SshError, SshError> {
        let output = self.run("sudo -k -n /bin/sh -c :").await?;
        Ok(self.refusal_of_sudo(Some(output.code), &output.stderr, Problem::SudoPassword))
    }

    fn refusal_of_sudo(&self, code: Option<i32>, messages: &str, usual: Problem) -> SshError {
        let (problem, detail) = problem_of_sudo(code, messages, usual);
        SshError::new(self.name(), problem, detail)
    }
}

/// Each implementation and language has other messages, so the `usual` problem is assumed unless they name another.
pub(crate) fn problem_of_sudo(code: Option<i32>, messages: &str, usual: Problem) -> (Problem, String) {
    let (problem, detail) = Problem::of_command(messages);
    (if problem == Problem::Failed && code == Some(1) { usual } else { problem }, detail)
}
