//! The context of a command: that of its operations, the printer, and the options that say where it runs.

use std::ops::Deref;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::context::registry::Registry;

use crate::output::Printer;

#[derive(Clone)]
pub struct CommandContext {
    pub app: Context,
    pub printer: Printer,
    /// `--context`: the controller that the command is for.
    pub controller: Option<String>,
    /// `--direct`: run commands in this process, even if a controller manages the clusters.
    pub is_direct: bool,
}

impl CommandContext {
    pub fn new(registry: Registry, printer: Printer, cluster: Option<String>) -> Result<Self, Failure> {
        let app = Context::new(registry, Arc::new(printer.clone()), cluster)?;
        Ok(Self { app, printer, controller: None, is_direct: false })
    }
}

impl Deref for CommandContext {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.app
    }
}
