//! `muster port-filter`: loads, checks or removes the port filter of a node.

use std::process::ExitCode;

use muster_agent::port_filter;
use muster_console::output::{Format, Printer};

#[derive(Debug, Clone, Copy, clap::Subcommand)]
pub(crate) enum Command {
    /// Succeeds if the filter of the node's settings is in force
    #[command(hide = true)]
    Check,
    /// Brings it into force
    #[command(hide = true)]
    Load,
    /// Removes the filter
    #[command(hide = true)]
    Unload,
}

pub(super) fn run(command: Command) -> ExitCode {
    let result = match command {
        Command::Check => port_filter::is_loaded(),
        Command::Load => port_filter::load().map(|()| true),
        Command::Unload => port_filter::unload().map(|()| true),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let hint = "if another firewall protects them, name them under `admit` with `from: everybody`";
            Printer::new(Format::Text).note(&format!("cannot filter the ports of recipes: {error}; {hint}"));
            ExitCode::FAILURE
        }
    }
}
