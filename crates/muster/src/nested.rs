//! Starts this program again, for the parts of a local command that a controller may have to run.

use std::process::Stdio;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;

/// The program with the options that select the same controller and cluster.
pub(crate) fn program(context: &CommandContext) -> Result<Vec<String>, Failure> {
    let mut words = vec![std::env::current_exe()?.to_string_lossy().into_owned()];
    words.extend(context.controller.iter().map(|name| format!("--context={name}")));
    words.extend(context.cluster.iter().map(|name| format!("--cluster={name}")));
    words.extend(context.is_direct.then(|| "--direct".to_owned()));
    Ok(words)
}

/// Runs a command, and returns what it prints. Its failure becomes that of this process.
pub(crate) async fn output(arguments: &[&str], context: &CommandContext) -> Result<String, Failure> {
    let words = program(context)?;
    let mut command = tokio::process::Command::new(&words[0]);
    command.args(&words[1..]).arg("--json").args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let ended = command.output().await?;
    if ended.status.success() {
        return Ok(String::from_utf8_lossy(&ended.stdout).trim_end().to_owned());
    }
    let reported: serde_json::Value = serde_json::from_slice(&ended.stdout).unwrap_or_default();
    let (error, messages) = (&reported["error"], String::from_utf8_lossy(&ended.stderr));
    let status = ExitStatus(ended.status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1));
    let message = error["message"].as_str().unwrap_or(messages.trim());
    Err(Failure::new(message, error["hint"].as_str().unwrap_or_default(), status))
}
