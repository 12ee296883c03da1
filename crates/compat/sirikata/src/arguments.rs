//! Reads a command line as sirikata-cluster does: `--name=value` and `--name` are options anywhere before a lone `--`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use muster_app::error::Failure;

/// `pem` and `monitor` have no effect: agents need no ssh key, and notice the end of a process at once.
const OPTIONS: [&str; 7] = ["user", "cwd", "force-daemonize", "failover", "pem", "monitor", "help"];
/// Those of commands that take no command of the user's, which could have the same.
const OWN_OPTIONS: [&str; 9] =
    ["instance-type", "group", "ami", "notify-puppets", "puppet-path", "path", "yes", "wait-timeout", "timeout"];

pub(crate) struct Arguments {
    pub(crate) words: Vec<String>,
    options: BTreeMap<String, String>,
}

impl Arguments {
    /// Unknown options are words: they belong to the command of a service.
    pub(crate) fn parse(all: Vec<OsString>) -> Result<Self, Failure> {
        let (mut words, mut options, mut has_ended) = (Vec::new(), BTreeMap::new(), false);
        let has_command = all.iter().take(4).any(|word| word == "ssh" || word == "service");
        for word in all {
            let word = word.into_string().map_err(|_| Failure::usage("an argument is not UTF-8", "rename the file"))?;
            let option = word.strip_prefix("--").filter(|_| !has_ended);
            match option.map(|option| option.split_once('=').unwrap_or((option, "true"))) {
                Some(("", _)) => has_ended = true,
                Some((name, value)) if OPTIONS.contains(&name) || (!has_command && OWN_OPTIONS.contains(&name)) => {
                    drop(options.insert(name.to_owned(), value.to_owned()));
                }
                _ => words.push(word),
            }
        }
        Ok(Self { words, options })
    }

    pub(crate) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| !value.eq_ignore_ascii_case("false"))
    }
}
