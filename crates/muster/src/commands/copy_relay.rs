//! `muster copy-relay`: starts a receiver on each node of a copy, and connects them with its standard input and output. It runs on
//! the controller if only that reaches the nodes.
//!
//! Each frame has the position of a node as its number. Those that it writes begin with one byte for their kind.

use std::io::{self, BufReader};
use std::net::IpAddr;
use std::sync::Arc;

use muster_api::{ExecExit, ExecRequest, FRAME_BYTES_MAX, Frame, FrameKind, Permission};
use muster_cluster::agents::Agents;
use muster_cluster::audit::Order;
use muster_cluster::context::Context;
use muster_cluster::select::select;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::Printer;
use muster_distribution::{read_frame, write_frame};
use muster_store::NodeRecord;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};

use crate::declaration::{Declaration, Execution, Input, Route, Run};

/// The first frame: the names and addresses of the nodes in JSON.
pub(crate) const NODES: u8 = 0;
pub(crate) const OUTPUT: u8 = 1;
/// With the reason.
pub(crate) const ENDED: u8 = 2;
/// The reason for a node whose agent has no receiver.
pub(crate) const OLD_AGENT: &str = "its agent is too old for these options: run `muster upgrade`";
/// More than a receiver asks for at once, so that a node that hangs does not delay the others.
const FRAMES_MAX: usize = 2048;

pub(crate) type Nodes = Vec<(String, Option<IpAddr>)>;

/// Connects a copy with its nodes
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// The nodes
    nodes: String,
    /// The destination, for the audit log
    #[arg(allow_hyphen_values = true)]
    path: String,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |args| Execution {
        input: Input::Everything,
        ends_with_reader: true,
        order: Some(Order {
            nodes: Some(args.nodes.clone()),
            action: format!("copy {}", args.nodes),
            words: args.path.clone(),
        }),
        ..Execution::new(Route::Look(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn emit(printer: &Printer, node: u32, kind: u8, bytes: &[u8]) {
    let mut frame = Vec::new();
    if write_frame(&mut frame, node, &[&[kind], bytes].concat()).is_ok() {
        printer.raw(&frame);
    }
}

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let (opened, chosen) = select(&args.nodes, context).await?;
    let agents = Arc::new(Agents::new(&opened)?);
    let nodes: Nodes = chosen.iter().map(|node| (node.name.to_string(), node.addresses.first().copied())).collect();
    emit(&context.printer, 0, NODES, &serde_json::to_vec(&nodes).map_err(anyhow::Error::from)?);
    let (mut jobs, mut inputs) = (JoinSet::new(), Vec::new());
    for (number, node) in (0..).zip(chosen) {
        let ((input, frames), agents, printer) =
            (mpsc::channel(FRAMES_MAX), Arc::clone(&agents), context.printer.clone());
        inputs.push(input);
        jobs.spawn(async move {
            let reason = connect(&agents, &node, frames, |bytes| emit(&printer, number, OUTPUT, bytes)).await;
            emit(&printer, number, ENDED, reason.as_bytes());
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

/// Returns why the receiver has ended. It starts with its first input.
async fn connect(
    agents: &Agents,
    node: &NodeRecord,
    mut input: mpsc::Receiver<Vec<u8>>,
    output: impl Fn(&[u8]),
) -> String {
    let mut next = input.recv().await;
    let request = ExecRequest { command: Vec::new(), env: [].into(), cwd: None, user: None, tty: None };
    let (mut sender, mut receiver) = match agents.exec(node, &request, &["/proc/self/exe", "copy-receiver"]).await {
        Ok(stream) => stream.split(),
        Err(absence) => return absence.to_string(),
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
        "the copy was interrupted".to_owned()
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
        reason = sending => reason,
        // Nothing more can be sent.
        reason = receiving => reason,
    }
}

fn exit_reason(payload: &[u8]) -> String {
    match serde_json::from_slice::<ExecExit>(payload) {
        Ok(exit) if exit.code == i32::from(ExitStatus::USAGE.0) => OLD_AGENT.to_owned(),
        Ok(exit) => exit.error.unwrap_or_else(|| format!("its part of the copy ended with the code {}", exit.code)),
        Err(error) => format!("cannot parse its exit status: {error}"),
    }
}
