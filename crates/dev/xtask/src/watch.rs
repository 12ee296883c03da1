//! Runs commands that must produce output regularly: if one hangs, its state is shown and it is ended.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::out::say;
use crate::shell::{command, describe, read};

/// Much longer than building the slowest dependency, and than the slowest test with its wait for `Sandbox::alone`.
const SILENCE_MAX: Duration = Duration::from_mins(20);

/// Runs a command and writes both of its streams to `output`. If it prints nothing for too long, reports the state
/// of its processes and ends them.
pub(crate) fn run(mut command: Command, mut output: impl Write) -> Result<()> {
    let name = describe(&command);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {name}"))?;
    let (sender, heard) = mpsc::channel();
    if let Some(stdout) = child.stdout.take() {
        forward(stdout, sender.clone());
    }
    if let Some(stderr) = child.stderr.take() {
        forward(stderr, sender);
    }
    loop {
        match heard.recv_timeout(SILENCE_MAX) {
            // If the output is closed, keep reading so that the command can finish.
            Ok(bytes) => drop(output.write_all(&bytes).and_then(|()| output.flush())),
            // Both streams have ended, and so has the command.
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                let hanging = descendants(child.id())?;
                say(&format!("{name} printed nothing for {} s; its processes:\n{hanging}", SILENCE_MAX.as_secs()));
                end(&hanging)?;
                child.wait()?;
                bail!("{name} hung and was ended");
            }
        }
    }
    let status = child.wait()?;
    if !status.success() {
        bail!("{name} ended with {status}");
    }
    Ok(())
}

fn forward(mut from: impl Read + Send + 'static, heard: Sender<Vec<u8>>) {
    std::thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if heard.send(buffer[..count].to_vec()).is_err() {
                return;
            }
        }
    });
}

/// The process and its descendants, one per line: id, parent, state, kernel function in which it waits, command.
fn descendants(of: u32) -> Result<String> {
    let all = read(command("ps", &["-eLo", "pid=,ppid=,lwp=,stat=,etime=,wchan:24=,args="]))?;
    let mut family = BTreeSet::from([of]);
    loop {
        let before = family.len();
        for line in all.lines() {
            if let Some((pid, parent)) = ids(line)
                && family.contains(&parent)
            {
                family.insert(pid);
            }
        }
        if family.len() == before {
            break;
        }
    }
    let lines = all.lines().filter(|line| ids(line).is_some_and(|(pid, _)| family.contains(&pid)));
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

fn ids(line: &str) -> Option<(u32, u32)> {
    let mut words = line.split_whitespace();
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}

fn end(lines: &str) -> Result<()> {
    let pids: BTreeSet<String> = lines.lines().filter_map(ids).map(|(pid, _)| pid.to_string()).collect();
    let mut words = vec!["-KILL".to_owned()];
    words.extend(pids);
    // Some may have ended already.
    command("kill", &words).stderr(Stdio::null()).status().context("cannot start kill")?;
    Ok(())
}
