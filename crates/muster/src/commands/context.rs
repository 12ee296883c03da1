//! `muster context`: manages connections to controllers on other machines, and selects the current one.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_remote::connect::{add, ask_fingerprint, parse_address, parse_fingerprint, read_key, trust};
use muster_remote::contexts::{Contexts, Key, LOCAL, RemoteAccess};
use muster_remote::over_ssh::{SCHEME, SshAccess};
use muster_types::Redacted;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Manage remote controllers: commands then run there
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster context add lab --server ssh://admin\n  muster context use lab\n  \
                  muster context use local")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Add a controller and select it; `muster operator add` on its machine prints the options
    ///
    /// With `ssh://HOST`, your account on that host identifies you. If it can become root there, it is added as an operator.
    #[command(after_help = "Examples:\n  muster context add lab --server ssh://admin\n  \
                            muster context add lab --server https://lab.example.org:7377 --fingerprint sha256:6f1c…\n  \
                            muster context add lab --server lab --token-file token\n  \
                            muster context add lab --server lab --certificate operator.pem")]
    Add(NewContext),
    /// Send commands to this controller; `local` is this machine
    Use {
        /// The context
        name: String,
    },
    /// Accept the new key of a controller, after `muster access rotate --controller` on its machine
    Trust {
        /// The context
        name: String,
        /// The fingerprint that the rotation has printed
        #[arg(value_name = "SHA256")]
        fingerprint: String,
    },
    /// List the controllers
    Ls,
    /// Remove a controller from the list
    Rm {
        /// The context
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct NewContext {
    /// A name for it
    name: String,
    /// Its address: `ssh://HOST` after `muster state move`; default: https and port 7377.
    /// `unix:PATH` is the socket of another user on this machine. Separate the
    /// addresses of controllers that share a state by commas
    #[arg(long, value_name = "URL")]
    server: String,
    /// Fingerprint of its certificate; default: shows the certificate and asks for confirmation
    #[arg(long, value_name = "SHA256")]
    fingerprint: Option<String>,
    /// Read the token from this file; default: from the terminal or standard input
    #[arg(long, value_name = "FILE", conflicts_with = "certificate")]
    token_file: Option<PathBuf>,
    /// Authenticate with this certificate instead of a token; the file must contain its key, too
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// With SSH, your name as an operator; default: your user name on this computer
    #[arg(long, value_name = "NAME", conflicts_with_all = ["certificate", "token_file", "fingerprint"])]
    operator: Option<String>,
}

/// The known controllers.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ContextList<'a> {
    version: Version,
    contexts: Vec<KnownContext<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct KnownContext<'a> {
    name: &'a str,
    /// Its address.
    server: String,
    /// The fingerprint of its certificate; empty for this machine and for sockets.
    fingerprint: &'a str,
    /// Whether commands go to this controller.
    current: bool,
}

documents! {
    const DOCUMENTS:
    "context-ls" => ContextList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(3)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let mut contexts = Contexts::read()?;
    match args.command {
        Command::Add(new) => {
            let name = new.name.clone();
            if name == LOCAL || name.is_empty() {
                return Err(Failure::usage(
                    format!("`{name}` is not allowed as a context name"),
                    "choose another name",
                ));
            }
            let access = match new.server.strip_prefix("unix:") {
                Some(path) => RemoteAccess::Socket(path.into()),
                None if new.server.starts_with(SCHEME) => {
                    let access =
                        SshAccess { operator: new.operator, ..SshAccess::parse_in_checkout(&new.server, context)? };
                    RemoteAccess::Ssh(Box::pin(access.identify(context)).await?)
                }
                None => https(&new, context).await?,
            };
            let health = add(&mut contexts, &name, access).await?;
            printer.note(&format!(
                "Connected as {} with the role {}. Commands now go to {name}; to switch back, run `muster context use \
                 {LOCAL}`",
                health.caller, health.role
            ));
        }
        Command::Trust { name, fingerprint } => {
            trust(&mut contexts, &name, &fingerprint).await?;
            printer.note(&format!("{name} answers with the new key."));
        }
        Command::Use { name } => {
            contexts.select(&name)?;
            let place = if name == LOCAL { "run on this machine" } else { "go to this controller" };
            printer.note(&format!("{name}: commands now {place}"));
        }
        Command::Rm { name } => {
            contexts.remove(&name)?;
            printer.note(&format!(
                "{name} removed from the list; to revoke its access, run `muster operator rm` on its machine"
            ));
        }
        Command::Ls => list(&contexts, context)?,
    }
    Ok(ExitStatus::DONE)
}

async fn https(new: &NewContext, context: &CommandContext) -> Result<RemoteAccess, Failure> {
    let mut others = new.server.split(',').map(|server| parse_address(server.trim())).collect::<Result<Vec<_>, _>>()?;
    let (host, port) = others.remove(0);
    let fingerprint = match &new.fingerprint {
        Some(fingerprint) => parse_fingerprint(fingerprint)?,
        None => ask_fingerprint(&host, port, context).await?,
    };
    let key = match (&new.certificate, &new.token_file) {
        (Some(path), _) => Key::Certificate(read_key(path)?),
        (None, Some(path)) => Key::Token(trimmed(&read_key(path)?)),
        (None, None) => Key::Token(ask_token()?),
    };
    Ok(RemoteAccess::Https { host, port, others, fingerprint, key })
}

fn list(contexts: &Contexts, context: &CommandContext) -> Result<(), Failure> {
    let current = contexts.current.as_deref().unwrap_or(LOCAL);
    let rows = contexts.known.iter().map(|(name, found)| (name.as_str(), found.server(), found.fingerprint()));
    let rows = std::iter::once((LOCAL, "this machine".to_owned(), "")).chain(rows);
    if !context.printer.is_text() {
        let contexts = rows.map(|(name, server, fingerprint)| {
            let current = name == current;
            KnownContext { name, server, fingerprint, current }
        });
        return context.printer.json(&ContextList { version: VERSION, contexts: contexts.collect() });
    }
    let rows =
        rows.map(|(name, server, _)| vec![if name == current { "*" } else { "" }.to_owned(), name.to_owned(), server]);
    context.printer.line(&table(&context.printer, &["", "CONTEXT", "SERVER"], rows));
    Ok(())
}

fn trimmed(token: &Redacted<String>) -> Redacted<String> {
    Redacted::new(token.expose().trim().to_owned())
}

/// Reads the token without echo from a terminal, else from the first line of standard input.
fn ask_token() -> Result<Redacted<String>, Failure> {
    let typed = std::io::stdin().is_terminal();
    let mut line = String::new();
    if typed {
        muster_console::confirm::ask_unseen("Token: ", &mut line)?;
    } else {
        std::io::stdin().read_line(&mut line)?;
    }
    let token = line.trim();
    if token.is_empty() {
        let hint = "`muster operator add NAME --role ROLE` on the controller's machine creates one";
        return Err(Failure::usage("no token was given", hint));
    }
    Ok(Redacted::new(token.to_owned()))
}
