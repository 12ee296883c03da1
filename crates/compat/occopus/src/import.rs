//! `occopus-import`: checks node definitions and stores them.

use muster_cluster::context::Context;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;

use crate::args::Import;
use crate::log_format::OccopusLog;
use crate::state_dir::Place;
use crate::{definitions, settings};

pub(crate) fn run(args: &Import, context: &Context, voice: &OccopusLog) -> Result<ExitStatus, Failure> {
    // Like Occopus, reads the configuration and fails if that is not possible.
    settings::configuration(args.files.config.as_deref(), voice)?;
    let checked = definitions::read(&args.file)?;
    if !checked.warnings.is_empty() {
        context.printer.diagnostics(&checked.warnings, &checked.sources);
    }
    definitions::store(&Place::at(&context.paths), &checked)?;
    voice.plain(&format!("Successfully imported nodes: {}", checked.names().join(", ")));
    Ok(ExitStatus::DONE)
}
