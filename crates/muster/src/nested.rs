//! Passes the global options on to commands that this program starts itself.

use muster_app::error::Failure;
use muster_app::this_program::ThisProgram;
use muster_console::context::CommandContext;

/// The program with the options that select the same controller and cluster.
pub(crate) fn program(context: &CommandContext) -> Result<ThisProgram, Failure> {
    let mut words = vec![std::env::current_exe()?.to_string_lossy().into_owned()];
    words.extend(context.controller.iter().map(|name| format!("--context={name}")));
    words.extend(context.cluster.iter().map(|name| format!("--cluster={name}")));
    words.extend(context.is_direct.then(|| "--direct".to_owned()));
    Ok(ThisProgram { words })
}
