//! Names the right command for one that other tools have.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue};

const FOREIGN_COMMANDS: [(&str, &str); 4] = [
    ("apply", "`muster up` creates a cluster, or changes it to match its file"),
    ("destroy", "`muster down` removes a cluster, and `muster node rm NODE` one node"),
    ("diff", "`muster plan --diff` shows what `up` would change"),
    ("ssh", "`muster shell NODE` opens a shell on a node, and `muster exec NODES -- COMMAND` runs a command"),
];

/// Replaces the suggestion of a similar spelling. Below another command, these words mean something else.
pub(super) fn add(mut error: clap::Error, arguments: &[OsString], definition: &clap::Command) -> clap::Error {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let Some((word, tip)) = FOREIGN_COMMANDS.into_iter().find(|(word, _)| word == unknown) else { return error };
    let mut before = arguments.iter().skip(1).take_while(|argument| *argument != word);
    if !before.any(|argument| definition.find_subcommand(argument).is_some()) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
    }
    error
}
