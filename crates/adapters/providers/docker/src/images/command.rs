//! Runs a command inside a container as `docker run IMAGE COMMAND` would: with the `ENTRYPOINT`, `ENV`, `WORKDIR` and `USER` of
//! the image.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::unistd::{Group, Uid, User};
use serde::{Deserialize, Serialize};

/// The fields of an image's configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ImageCommand {
    entrypoint: Option<Vec<String>>,
    working_dir: String,
    /// `USER` or `USER:GROUP`, by names or numbers.
    user: String,
}

impl ImageCommand {
    /// `environment`: that of the container's first process. `words`: `[NAME=VALUE]… COMMAND…`, as for `env`.
    pub(crate) fn exec(&self, environment: &BTreeMap<String, String>, words: &[&str]) -> io::Result<Infallible> {
        let variables: Vec<(&str, &str)> = words.iter().map_while(|word| word.split_once('=')).collect();
        let entrypoint = self.entrypoint.iter().flatten().map(String::as_str);
        let mut words = entrypoint.chain(words[variables.len()..].iter().copied());
        let program = words.next().ok_or_else(|| io::Error::other("there is no command"))?;
        let mut command = Command::new(program);
        command.args(words).env_clear().envs(environment);
        command.current_dir(if self.working_dir.is_empty() { "/" } else { &self.working_dir });
        if !self.user.is_empty() {
            let (user, group, account) = self.account()?;
            command.uid(user).gid(group);
            // The engine has set it for root, unless the image names one.
            if environment.get("HOME").is_none_or(|home| home == "/root") {
                command.env("HOME", account.map_or_else(|| "/".into(), |account| account.dir));
            }
        }
        let error = command.envs(variables).exec();
        Err(io::Error::new(error.kind(), format!("cannot run `{program}`: {error}")))
    }

    /// The ids of user and group. Numbers need no entry in `/etc/passwd`.
    fn account(&self) -> io::Result<(u32, u32, Option<User>)> {
        let unknown = || io::Error::other(format!("the image has no user `{}`", self.user));
        let (name, group) = self.user.split_once(':').unwrap_or((&self.user, ""));
        let number = name.parse().ok();
        let account = number.map_or_else(|| User::from_name(name), |number| User::from_uid(Uid::from_raw(number)));
        let account = account.ok().flatten();
        let user = number.or(account.as_ref().map(|account| account.uid.as_raw())).ok_or_else(unknown)?;
        let group = match group.parse() {
            Ok(number) => number,
            Err(_) if group.is_empty() => account.as_ref().map_or(0, |account| account.gid.as_raw()),
            Err(_) => Group::from_name(group).ok().flatten().ok_or_else(unknown)?.gid.as_raw(),
        };
        Ok((user, group, account))
    }
}
