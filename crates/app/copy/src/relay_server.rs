//! Starts a receiver on each node of a copy, and connects them with the standard input and output.
//!
//! Each frame has the position of a node as its number. Those that it writes begin with one byte for their kind. For
//! a source it starts the file server of one node instead, and passes the bytes on as they are.

use std::io::{self, BufReader, Read as _};
use std::sync::Arc;

use muster_api::{ExecExit, ExecRequest, FRAME_BYTES_MAX, Frame, FrameKind};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::select::select;
use muster_distribution::{read_frame, write_frame};
use muster_store::NodeRecord;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};

use crate::relay::{ENDED, NODES, Nodes, OUTPUT};

const OTHER_RELEASE: &str = "its agent is of another release: run `muster up`";

const INPUT_ENDED: &str = "the copy was interrupted";

/// More than a receiver asks for at once, so that a node that hangs does not delay the others.
const FRAMES_MAX: usize = 2048;

/// Writes to the standard output.
pub type Output = Arc<dyn Fn(&[u8]) + Send + Sync>;

pub async fn run(nodes: &str, is_source: bool, output: Output, context: &Context) -> Result<ExitStatus, Failure> {
    let (opened, chosen) = select(nodes, context).await?;
    let agents = Arc::new(Agents::new(&opened)?);
    if let (true, [node]) = (is_source, chosen.as_slice()) {
        return send(&agents, node, &output).await;
    }
    let nodes: Nodes = chosen.iter().map(|node| (node.name.to_string(), node.addresses.first().copied())).collect();
    emit(&output, 0, NODES, &serde_json::to_vec(&nodes).map_err(anyhow::Error::from)?);
    let (mut jobs, mut inputs) = (JoinSet::new(), Vec::new());
    for (number, node) in (0..).zip(chosen) {
        let ((input, frames), agents, output) = (mpsc::channel(FRAMES_MAX), Arc::clone(&agents), Arc::clone(&output));
        inputs.push(input);
        jobs.spawn(async move {
            let reason = connect(&agents, (&node, &[]), frames, |bytes| emit(&output, number, OUTPUT, bytes)).await;
            emit(&output, number, ENDED, reason.as_deref().unwrap_or(INPUT_ENDED).as_bytes());
        });
    }
    let forwarding = spawn_blocking(move || {
        let mut stdin = BufReader::with_capacity(1 << 20, io::stdin());
        while let Ok((node, bytes)) = read_frame(&mut stdin) {
            // The end of a receiver has been reported.
            inputs.get(node as usize).map(|input| input.blocking_send(bytes));
        }
    });
    forwarding.await.map_err(anyhow::Error::from)?;
    Ok(ExitStatus::DONE)
}

fn emit(output: &Output, node: u32, kind: u8, bytes: &[u8]) {
    let mut frame = Vec::new();
    if write_frame(&mut frame, node, &[&[kind], bytes].concat()).is_ok() {
        output(&frame);
    }
}

async fn send(agents: &Agents, node: &NodeRecord, output: &Output) -> Result<ExitStatus, Failure> {
    let (input, requests) = mpsc::channel(FRAMES_MAX);
    std::thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; FRAME_BYTES_MAX];
        while let Ok(length @ 1..) = io::stdin().read(&mut buffer)
            && input.blocking_send(buffer[..length].to_vec()).is_ok()
        {}
    })?;
    match connect(agents, (node, &["--send"]), requests, |bytes| output(bytes)).await {
        None => Ok(ExitStatus::DONE),
        Some(reason) => Err(Failure::new(reason, "", ExitStatus::FAILED)),
    }
}

/// Returns why the helper on the node has ended; `None` if the input has ended first. It starts with its first input.
async fn connect(
    agents: &Agents,
    (node, options): (&NodeRecord, &[&str]),
    mut input: mpsc::Receiver<Vec<u8>>,
    output: impl Fn(&[u8]),
) -> Option<String> {
    let mut next = input.recv().await;
    let request = ExecRequest { command: Vec::new(), env: [].into(), cwd: None, user: None, tty: None };
    let args = [&["/proc/self/exe", "copy-helper"], options].concat();
    let (mut sender, mut receiver) = match agents.exec(node, &request, &args).await {
        Ok(stream) => stream.split(),
        Err(absence) => return Some(absence.to_string()),
    };
    let sending = async {
        while let Some(bytes) = next.map(bytes::Bytes::from) {
            for start in (0..bytes.len()).step_by(FRAME_BYTES_MAX) {
                // The other direction tells why.
                sender
                    .send(Frame::new(FrameKind::Stdin, bytes.slice(start..bytes.len().min(start + FRAME_BYTES_MAX))))
                    .await
                    .ok();
            }
            next = input.recv().await;
        }
    };
    let receiving = async {
        loop {
            match receiver.recv().await {
                Ok(Some(frame)) if frame.kind == FrameKind::Stdout => output(&frame.payload),
                Ok(Some(frame)) if frame.kind == FrameKind::Exit => break exit_reason(&frame.payload),
                Ok(Some(_)) => {}
                end => break agents.explain_break(node, end.err().as_ref()).await.to_string(),
            }
        }
    };
    tokio::select! {
        // Closing the connection ends the receiver.
        () = sending => None,
        // Nothing more can be sent.
        reason = receiving => Some(reason),
    }
}

fn exit_reason(payload: &[u8]) -> String {
    match serde_json::from_slice::<ExecExit>(payload) {
        Ok(exit) if exit.code == i32::from(ExitStatus::USAGE.0) => OTHER_RELEASE.to_owned(),
        Ok(exit) => exit.error.unwrap_or_else(|| format!("its part of the copy ended with the code {}", exit.code)),
        Err(error) => format!("cannot parse its exit status: {error}"),
    }
}
