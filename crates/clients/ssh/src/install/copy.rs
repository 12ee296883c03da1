//! Finds or makes a copy of this program on a host without installing it. Such a copy has no name, and vanishes with the
//! connection, also when this process is killed. It lies on the file system of the installed program, so `noexec` on
//! temporary folders does not matter.

use muster_types::shell::quote;

use super::PROGRAM;
use crate::payload::{ROOM, Transfer};
use crate::session::ProgramCopy;
use crate::{Payload, Problem, RemoteFile, Session, SshError};

const HOLD: &str = include_str!("hold.sh");

const FUNCTIONS: &str = r#"identity() { stat -L -c %u:%a:%d:%i:%s:%Y "$1"; }
nearest_folder() { d=$f; until [ -d "$d" ]; do d=${d%/*}/; [ "$d" = / ] || d=${d%/}; done; echo "$d"; }
"#;

/// Prints the path and the identity of the installed program if it is the wanted one.
const FIND: &str = r#"if [ -f "$f" ] && [ "$(stat -c %a "$f")" = "$mode" ] && [ "$(hash "$f")" = "$sha" ]; then
    echo "$f $(identity "$f")"; exit
fi
d=$(nearest_folder)
"#;

pub(super) enum Found<'a> {
    Installed(ProgramCopy),
    /// The output of this transfer is for `ProgramCopy::parse`.
    Missing(Transfer<'a>),
}

pub(super) fn installed_file() -> RemoteFile {
    RemoteFile { path: PROGRAM.to_owned(), mode: 0o755 }
}

/// Changes nothing.
pub(super) async fn find<'a>(session: &'a Session, payload: &'a Payload) -> Result<Found<'a>, SshError> {
    let file = installed_file();
    let answer = session.run(&format!("{}{FUNCTIONS}{FIND}{ROOM}", payload.head(&file))).await?.text()?;
    if answer.starts_with(PROGRAM) {
        return ProgramCopy::parse(session, &answer).map(Found::Installed);
    }
    let unknown = || SshError::new(session.target(), Problem::Failed, "the process of the connection is unknown");
    let variables = format!("{FUNCTIONS}connection={}\n", session.holding_process().ok_or_else(unknown)?);
    Ok(Found::Missing(Transfer::new(session, payload, &file, &answer)?.stored_by(&variables, HOLD)))
}

impl ProgramCopy {
    /// The path under which a script runs the copy after `open`.
    pub(super) const OPENED: &str = "/proc/self/fd/4";

    pub(super) fn parse(session: &Session, output: &str) -> Result<Self, SshError> {
        // A greeting of the log-in shell may come first.
        let words = output.lines().next_back().and_then(|line| line.split_once(' '));
        let unexpected = || SshError::new(session.target(), Problem::Failed, format!("it said `{}`", output.trim()));
        words
            .map(|(path, identity)| Self { path: path.to_owned(), identity: identity.to_owned() })
            .ok_or_else(unexpected)
    }

    pub(super) fn is_installed(&self) -> bool {
        self.path == PROGRAM
    }

    /// A script that opens the copy as descriptor 4, and exits if that is no longer the same file.
    pub(super) fn open(&self) -> String {
        let (path, identity, opened) = (quote(&self.path), quote(&self.identity), Self::OPENED);
        format!(
            "{FUNCTIONS}[ -f {path} ] && command exec 4<{path} && [ \"$(identity {opened})\" = {identity} ] ||\n\
             {{ echo 'the copy of the program is gone' >&2; exit 1; }}\n"
        )
    }

    pub(super) async fn exists(&self, session: &Session) -> Result<bool, SshError> {
        Ok(session.run(&self.open()).await?.code == 0)
    }

    /// Frees the disk space of a copy without a name.
    pub(super) async fn release(&self, session: &Session) -> Result<(), SshError> {
        let Some(process) = self.path.strip_prefix("/proc/").and_then(|rest| rest.strip_suffix("/fd/4")) else {
            return Ok(());
        };
        session.run(&format!("{}kill {}", self.open(), quote(process))).await.map(drop)
    }
}
