//! `muster node-backup`: makes, restores or serves backups on a node.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use muster_backup::{Fault, Message};
use muster_backup_runner::Node;
use muster_console::output::{Format, Printer};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Carries out the owner's order on standard input, and prints JSON
    Order,
    /// Does what is due; started by the timer
    Scheduled {
        /// Do not wait for other nodes
        #[arg(long)]
        now: bool,
    },
    /// Accepts the backups of other nodes
    Serve,
}

pub(super) fn run(command: &Command) -> ExitCode {
    let printer = Printer::new(Format::Text);
    let output = |message: Message| match command {
        Command::Order => printer.line(&serde_json::json!(message).to_string()),
        Command::Scheduled { .. } | Command::Serve => for_journal(&message).iter().for_each(|line| printer.line(line)),
    };
    let has_failed = carry_out(command, &output).unwrap_or_else(|fault| {
        output(Message::Failed { key: None, fault });
        true
    });
    if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Returns whether something has failed that was reported.
fn carry_out(command: &Command, output: &dyn Fn(Message)) -> Result<bool, Fault> {
    let node = Node::open(Path::new("/"), output)?;
    match command {
        Command::Order => {
            // The parser's own message may quote a password.
            let order = serde_json::from_reader(std::io::stdin().lock());
            node.carry_out(&order.map_err(|_| Fault::new("the node cannot read the order", "run `muster up`"))?);
            Ok(node.has_failed())
        }
        Command::Scheduled { now } => {
            Ok(node.run_scheduled(&|time| std::thread::sleep(if *now { Duration::ZERO } else { time })))
        }
        Command::Serve => match node.serve()? {},
    }
}

fn for_journal(message: &Message) -> Option<String> {
    match message {
        Message::Progress(text) | Message::Notice(text) => Some(text.clone()),
        Message::Backup(backup) => Some(format!("{}: snapshot {} ({})", backup.key, backup.snapshot, backup.size)),
        Message::Failed { key, fault } => {
            Some(format!("{}: {fault}; {}", key.as_deref().unwrap_or("error"), fault.remedy))
        }
        Message::Prepared { .. } | Message::Chosen(_) | Message::Secret { .. } | Message::LoadHasBegun => None,
    }
}
