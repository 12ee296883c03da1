//! Parses a command line with the definition of only the command that it names. Defining all commands would take most of
//! the time of the program's start.

use std::ffi::{OsStr, OsString};

use clap::{Args as _, FromArgMatches as _, Subcommand as _};

use super::{Cli, Command, Global, groups, with_verb_aliases};
use crate::commands::{self, LISTED, PARSERS};
use crate::internal;

/// `None` if the whole definition is needed: for help, for mistakes, and for options before the command.
pub(super) fn parse(arguments: &[OsString]) -> Option<Cli> {
    let root = Global::augment_args(clap::Command::new("muster"));
    if internal::Command::has_subcommand(arguments.get(1)?.to_str()?) {
        let matches = internal::Command::augment_subcommands(root).try_get_matches_from(arguments).ok()?;
        return Cli::from_arg_matches(&matches).ok();
    }

    let (index, rest) = split_command(&arguments[1..])?;
    let listed = &LISTED[index];
    let definition = with_verb_aliases((listed.add_arguments)(clap::Command::new(listed.variant)));
    let words = ["muster", listed.variant].map(OsStr::new).into_iter().chain(rest.iter().map(OsString::as_os_str));
    let matches = root.subcommand(definition).try_get_matches_from(words).ok()?;
    let command = PARSERS[index](matches.subcommand()?.1).ok()?;
    Some(Cli { global: Global::read(&matches).ok()?, command: Command::Listed(command) })
}

/// The index in `LISTED` of the command with which the words begin, and the words after its name.
fn split_command(words: &[OsString]) -> Option<(usize, &[OsString])> {
    let name = words.first()?.to_str()?;
    if let Some(index) = words.get(1).and_then(|second| groups::find(name, second.to_str()?)) {
        return Some((index, &words[2..]));
    }
    let letters = name.replace('-', "");
    let index = LISTED.iter().position(|listed| listed.variant.eq_ignore_ascii_case(&letters))?;
    (commands::Command::has_subcommand(name) && groups::stands_alone(index)).then_some((index, &words[1..]))
}
