//! `muster preview-host`: tells the owner what a document would do on a host without an agent.

use std::io;
use std::path::Path;

use muster_agent::apply::preview_host;
use muster_console::output::{Format, Printer};

use crate::internal::FAILED;

pub(super) fn run() -> u8 {
    let printer = Printer::new(Format::Text);
    match reply() {
        Ok(reply) => {
            // The empty line ends a greeting of the log-in shell.
            printer.data(&format!("\n{reply}\n"));
            0
        }
        Err(message) => {
            printer.note(&message);
            FAILED
        }
    }
}

fn reply() -> Result<String, String> {
    // The message of the parser may quote a secret.
    let request = serde_json::from_reader(io::stdin().lock()).map_err(|_| "the request is incomplete")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let reply = runtime.map_err(|error| error.to_string())?.block_on(preview_host(Path::new("/"), request))?;
    serde_json::to_string(&reply).map_err(|error| error.to_string())
}
