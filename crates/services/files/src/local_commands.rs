//! Runs programs on this machine that a cluster file needs.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use muster_sys::session::kill_group;

const TIME_MAX: Duration = Duration::from_mins(1);
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// Runs a program and returns its output without the final line break. Its stderr is not captured.
/// The error is a message for the user.
pub fn output(words: &[&str], folder: Option<&Path>) -> Result<String, String> {
    output_up_to(words, folder, OUTPUT_BYTES_MAX)
}

pub(crate) fn output_up_to(words: &[&str], folder: Option<&Path>, bytes_max: u64) -> Result<String, String> {
    let Some((program, arguments)) = words.split_first() else { return Err("the command is empty".to_owned()) };
    let mut command = Command::new(program);
    // A process group of its own, so that child processes can be killed as well.
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).process_group(0);
    if let Some(folder) = folder {
        command.current_dir(folder);
    }
    let mut child = command.spawn().map_err(|error| match error.kind() {
        ErrorKind::NotFound => format!("program `{program}` not found"),
        _ => format!("`{program}` cannot be started: {error}"),
    })?;
    let group = child.id();
    let (sender, ended) = mpsc::sync_channel(1);
    let reader = thread::spawn(move || {
        let stdout = child.stdout.take().expect("it was asked for");
        let read = muster_stdx::read_at_most(stdout, bytes_max);
        if matches!(read, Ok(None)) {
            kill_group(group).ok();
        }
        // After a timeout nobody receives this.
        sender.send(read.and_then(|bytes| Ok((child.wait()?, bytes)))).ok();
    });
    let ended = ended.recv_timeout(TIME_MAX);
    if ended.is_err() {
        kill_group(group).ok();
    }
    reader.join().map_err(|_| "cannot wait for its end".to_owned())?;
    let ended: std::io::Result<(ExitStatus, Option<Vec<u8>>)> =
        ended.map_err(|_| format!("it did not finish within {} s", TIME_MAX.as_secs()))?;
    let (status, bytes) = ended.map_err(|error| error.to_string())?;
    let bytes = bytes.ok_or_else(|| format!("its output is larger than {} KiB", bytes_max >> 10))?;
    if !status.success() {
        return Err(format!("it failed with {status}"));
    }
    let text = String::from_utf8(bytes).map_err(|_| "its output is not UTF-8".to_owned())?;
    Ok(text.strip_suffix('\n').map_or_else(|| text.clone(), str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_returns_its_output_or_an_error() {
        let output = |words: &[&str]| output(words, None);
        assert_eq!(output(&["echo", "a b"]), Ok("a b".to_owned()));
        assert_eq!(output(&["printf", "a\\n\\n"]), Ok("a\n".to_owned()));
        assert_eq!(
            output(&["muster-has-no-such-program"]),
            Err("program `muster-has-no-such-program` not found".into())
        );
        assert_eq!(output(&["sh", "-c", "exit 3"]), Err("it failed with exit status: 3".to_owned()));
        assert_eq!(output(&["yes"]), Err("its output is larger than 1024 KiB".to_owned()));
        assert_eq!(output(&[]), Err("the command is empty".to_owned()));
    }
}
