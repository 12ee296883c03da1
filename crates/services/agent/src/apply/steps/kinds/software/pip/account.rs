//! Runs the programs of a virtual environment as the account that owns it.

use std::io::Write as _;
use std::os::unix::fs::fchown;
use std::path::Path;
use std::process::Command;

use muster_cloudinit::Pip;
use muster_sys::accounts::User;
use tempfile::NamedTempFile;

use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

/// `None` stands for root.
pub(super) struct Account(Option<User>);

impl Account {
    pub(super) fn of(machine: &Machine, pip: &Pip) -> Result<Self, StepError> {
        let Some(owner) = &pip.owner else { return Ok(Self(None)) };
        let name = owner.user.clone().unwrap_or_default();
        let mut user = machine.directory().user(&name)?.ok_or(StepError::NoUser { user: name })?;
        if let Some(group) = &owner.group {
            user.gid = machine.directory().gid(group)?;
        }
        Ok(Self(Some(user)))
    }

    pub(super) fn uid(&self) -> Option<u32> {
        self.0.as_ref().map(|user| user.uid)
    }

    /// The program and the arguments that run this program.
    pub(super) fn command_line<'a>(&self, program: &'a str, arguments: &[&str]) -> (&'a str, Vec<String>) {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned());
        let Some(User { name, uid, gid, home, .. }) = &self.0 else { return (program, arguments.collect()) };
        let switch = [format!("--reuid={uid}"), format!("--regid={gid}"), "--init-groups".to_owned()];
        let login = ["env", "--chdir=/", &format!("HOME={home}"), &format!("USER={name}"), program].map(str::to_owned);
        ("setpriv", switch.into_iter().chain(login).chain(arguments).collect())
    }

    pub(super) fn command(&self, program: &Path, arguments: &[&str]) -> Command {
        let program = program.to_string_lossy();
        let (program, arguments) = self.command_line(&program, arguments);
        subprocess::command(Path::new(program), &arguments.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// A temporary file that only this account can read. Only root can enter `scratch`.
    pub(super) fn private_file(&self, scratch: &Path, text: &str) -> Result<NamedTempFile, StepError> {
        let folder = if self.0.is_some() { std::env::temp_dir() } else { scratch.to_owned() };
        let write = || {
            let mut file = NamedTempFile::new_in(&folder)?;
            file.write_all(text.as_bytes())?;
            fchown(file.as_file(), self.uid(), None).map(|()| file)
        };
        write().map_err(StepError::write(&folder))
    }
}
