//! `muster shell`: opens a terminal on a node.

use std::io::IsTerminal as _;

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::output::printer::window;
use muster_operations::exec::shell::{Shell, ShellInput, ShellRequest, TerminalEvent};
use muster_sys::terminal::RawTerminal;
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};

/// Open a shell on a node
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster shell web-1\n  muster shell -u postgres demo:db-1\n  muster shell web-1 -- top"
)]
pub(crate) struct Args {
    /// The node; CLUSTER:NODE for another cluster
    pub(crate) node: String,
    /// Log in as this user of the node
    #[arg(short, long)]
    user: Option<String>,
    /// Run this command instead of a shell
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<String>,
}

impl Args {
    fn order(&self) -> AuditedCommand {
        let nodes = Some(self.node.clone());
        AuditedCommand { nodes, action: format!("shell {}", self.node), arguments: self.command.join(" ") }
    }
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(8)),
    documents: &[],
    execution: |args| Execution {
        input: Input::Keys,
        order: Some(args.order()),
        ..Execution::new(Route::Look(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if !std::io::stdin().is_terminal() {
        let hint = format!("run a command without a terminal with `muster exec {} -- CMD`", args.node);
        return Err(Failure::usage("standard input is not a terminal", hint));
    }
    let shell = Shell::on(&args.node, context).await?;
    let term = std::env::var("TERM").unwrap_or_else(|_| "xterm".to_owned());
    let request = ShellRequest { command: args.command, user: args.user, term, window: window() };
    let (input, mut output) = shell.start(request).await?;

    let raw = RawTerminal::enter()?;
    let exit = tokio::select! {
        // Ends when the shell ends.
        exit = output.receive(|bytes| context.printer.raw(bytes)) => exit,
        // Never returns; unsent keys are dropped.
        never = pass_keys(input) => match never {},
    };
    drop(raw);
    let exit = match exit {
        Ok(exit) => exit,
        Err(lost) => return Err(shell.explain(lost).await),
    };
    if let Some(error) = exit.error {
        context.printer.note(&error);
    }
    Ok(ExitStatus(u8::try_from(exit.code).unwrap_or(u8::MAX)))
}

/// Sends keys and window sizes until the connection is closed.
async fn pass_keys(mut input: ShellInput) -> std::convert::Infallible {
    let mut resized = signal(SignalKind::window_change()).ok();
    let mut stdin = tokio::io::stdin();
    let mut buffer = vec![0; 4 << 10];
    loop {
        let event = tokio::select! {
            // Cancelling this read loses no data: tokio keeps it for the next one.
            length = stdin.read(&mut buffer) => match length {
                Ok(length) if length > 0 => TerminalEvent::Keys(buffer[..length].to_vec()),
                _ => TerminalEvent::Closed,
            },
            // Only the newest size matters.
            () = resize(resized.as_mut()) => TerminalEvent::Resized(window()),
        };
        if input.send(event).await.is_break() {
            std::future::pending::<()>().await;
        }
    }
}

async fn resize(signals: Option<&mut tokio::signal::unix::Signal>) {
    match signals {
        Some(signals) => drop(signals.recv().await),
        None => std::future::pending().await,
    }
}
