//! Starts this program again, for the parts of a local command that a controller may have to run.

use std::process::Stdio;

use crate::error::Failure;
use crate::exit::ExitStatus;

pub struct ThisProgram {
    /// The path of the program, and the options that select the same controller and cluster.
    pub words: Vec<String>,
}

impl ThisProgram {
    pub fn command_line(&self, arguments: &[&str]) -> Vec<String> {
        self.words.iter().cloned().chain(arguments.iter().copied().map(str::to_owned)).collect()
    }

    /// Runs a command, and returns what it prints. Its failure becomes that of this process.
    pub async fn output(&self, arguments: &[&str]) -> Result<String, Failure> {
        let mut command = tokio::process::Command::new(&self.words[0]);
        command.args(&self.words[1..]).arg("--json").args(arguments).stdin(Stdio::null()).kill_on_drop(true);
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
}
