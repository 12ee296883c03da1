//! `muster restore-host`: undoes what the agent has changed on an existing host, and prints what remains.

use muster_agent::apply::{SharedFiles, restore_host};
use muster_console::output::{Format, Printer};

use crate::internal::FAILED;

/// The removal script of the provider `ssh` passes it on.
const HAS_SHARED_FILES: u8 = 76;
/// That provider sets it. It is no argument, since the host may have the program of an earlier release.
const LOGIN_ACCOUNT: &str = "MUSTER_LOGIN_ACCOUNT";

pub(super) fn run(shared: &str) -> u8 {
    let shared = match shared {
        "undo" => SharedFiles::Undo,
        "undecided" => SharedFiles::Undecided,
        _ => SharedFiles::Keep,
    };
    let printer = Printer::new(Format::Text);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let restoration = restore_host(shared, std::env::var(LOGIN_ACCOUNT).ok());
    match runtime.map_err(|error| error.to_string()).and_then(|runtime| runtime.block_on(restoration)) {
        Ok(Some(restored)) => {
            let shared = restored.shared.iter().map(|path| format!("restored {}", path.display()));
            let remaining = restored.remaining.into_iter().flat_map(|remaining| {
                [
                    format!("path {}", remaining.path.unwrap_or_default().display()),
                    format!("remains {}", remaining.text),
                ]
            });
            for line in remaining.chain(shared) {
                printer.line(&line.replace('\n', " "));
            }
            printer.line(&format!("handover {}", restored.handover));
            0
        }
        Ok(None) => HAS_SHARED_FILES,
        Err(message) => {
            printer.note(&message);
            FAILED
        }
    }
}
