//! Copies to nodes that pass the files on to each other, through a relay in a process of its own.

use std::io::{self, BufReader, Read as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use muster_distribution::{Link, LinkEvent, read_frame, write_frame};

use crate::commands::copy_relay::{NODES, Nodes, OUTPUT};

/// The frames of nodes are small. With fewer, the relay could stop reading while this process writes to it.
const FRAMES_MAX: usize = 1 << 16;

pub(super) struct Relay {
    process: Child,
    input: Option<ChildStdin>,
    frames: Receiver<(u32, Vec<u8>)>,
    pub(super) nodes: Nodes,
}

impl Relay {
    /// Returns when the relay has found the nodes. If it fails, this returns its exit code and its messages.
    pub(super) fn start(mut command: Command) -> io::Result<Result<Self, (u8, String)>> {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (input, mut output) = (process.stdin.take(), BufReader::new(process.stdout.take().expect("it is a pipe")));
        let first = read_frame(&mut output).ok();
        let Some(nodes) = first.and_then(|(_, bytes)| serde_json::from_slice(bytes.strip_prefix(&[NODES])?).ok())
        else {
            drop(input);
            let mut messages = String::new();
            process.stderr.take().map(|mut stderr| stderr.read_to_string(&mut messages));
            return Ok(Err((process.wait()?.code().and_then(|code| code.try_into().ok()).unwrap_or(1), messages)));
        };
        let (sender, frames) = sync_channel(FRAMES_MAX);
        std::thread::Builder::new()
            .spawn(move || while read_frame(&mut output).is_ok_and(|frame| sender.send(frame).is_ok()) {})?;
        Ok(Ok(Self { process, input, frames, nodes }))
    }
}

fn lost<T>(_: T) -> io::Error {
    io::Error::other("the connection to the nodes was lost; run the command again to continue")
}

impl Link for Relay {
    fn send(&mut self, node: usize, bytes: &[u8]) -> io::Result<()> {
        write_frame(self.input.as_mut().expect("it is open"), node.try_into().map_err(lost)?, bytes).map_err(lost)
    }

    fn next(&mut self) -> io::Result<Option<(usize, LinkEvent)>> {
        let (node, frame) = match self.frames.recv_timeout(Duration::from_secs(1)) {
            Err(RecvTimeoutError::Timeout) => return Ok(None),
            frame => frame.map_err(lost)?,
        };
        let event = match frame.split_first() {
            Some((&OUTPUT, bytes)) => LinkEvent::Output(bytes.to_vec()),
            _ => LinkEvent::Ended(String::from_utf8_lossy(frame.get(1..).unwrap_or_default()).into_owned()),
        };
        Ok(Some((node as usize, event)))
    }
}

impl Drop for Relay {
    /// It ends with its input.
    fn drop(&mut self) {
        self.input = None;
        self.process.wait().ok();
    }
}
