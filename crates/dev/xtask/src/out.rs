//! Output of the development tasks. No other module prints.

use std::process::ExitCode;
use std::time::Duration;

#[expect(clippy::print_stdout, reason = "output for the user")]
pub fn say(line: &str) {
    println!("{line}");
}

/// Prints the error of a task, and returns the exit code.
#[expect(clippy::print_stderr, reason = "output for the user")]
pub fn conclude(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

pub fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
