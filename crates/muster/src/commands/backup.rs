//! `muster state backup`: writes the state and keys of all clusters into one file.

use std::path::PathBuf;

use muster_app::document::{DocumentType, VERSION};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::config_folder;
use muster_app::question::Question;
use muster_console::context::CommandContext;
use muster_operations::backup::{BackupResult, back_up, new_file, read_key};
use muster_remote::contexts::Contexts;
use muster_remote::hosting::backups::{Fetched, create_key, fetch};
use muster_remote::hosting::host::Host;

use crate::declaration::{Declaration, Execution, HostStep, Route, Run, Section};

/// The key that is offered, in the folder with the user's settings.
const KEY_FILE: &str = "backup.key";

/// Write the state of all clusters, with their keys and secrets, into one file
///
/// Also contains named CAs, hosts, services, tasks, schedules, operators, the controller's keys and the audit log. Commands may run
/// meanwhile: the backup is consistent. It contains keys that give full control over every node, so only its owner can read
/// it (0600). At a terminal, the command offers to encrypt it. It does not contain the data of nodes.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster state backup\n  muster state backup /mnt/safe/monday.muster-backup\n\n\
                        Restore it with `muster state restore FILE`.")]
pub(crate) struct Args {
    /// The file, which must not exist yet; default: muster-DATE.muster-backup in this folder
    file: Option<PathBuf>,
    /// Encrypt it with this key: a file with at least 32 random characters
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 1, "backup")),
    documents: &[&[DocumentType::of::<BackupResult>("backup")]],
    execution: |_| Execution { host_step: HostStep::Backup, ..Execution::new(Route::HereOnly) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let file = new_file(args.file)?;
    let key_file = if args.key_file.is_some() { args.key_file } else { offer_key(context)? };
    let key = read_key(key_file.as_deref())?;
    let contexts = if context.is_direct { None } else { Some(Contexts::read()?) };
    let access = contexts.as_ref().map(|all| all.over_ssh(context.controller.as_deref())).transpose()?.flatten();
    let written = match access {
        Some(access) => {
            let host = Box::pin(Host::connect(access, context)).await?;
            let Fetched { clusters, bytes, has_queue, authorities } = fetch(&host, &file, key_file.as_deref()).await?;
            BackupResult { version: VERSION, file, clusters, bytes, has_queue, authorities }
        }
        None => back_up(Some(file), key.as_ref(), &crate::storage::transfers(context), context)?,
    };
    if !context.printer.is_text() {
        context.printer.json(&written)?;
        return Ok(ExitStatus::DONE);
    }
    let BackupResult { file, clusters, bytes, has_queue, authorities, .. } = written;
    let size = muster_app::units::bytes(bytes);
    let noun = if clusters == 1 { "cluster with its" } else { "clusters with their" };
    let queue = if has_queue { ", tasks and schedules" } else { "" };
    let cas = if authorities.is_empty() { String::new() } else { format!(", CAs ({})", authorities.join(", ")) };
    context.printer.note(&format!("{}: {clusters} {noun} keys{queue}{cas}, {size}", file.display()));
    context.printer.note(&match key_file {
        Some(key) => {
            format!("A restore needs `--key-file {}`. Keep a copy of that key on another computer.", key.display())
        }
        None => "The backup is not encrypted, and gives full control over every node.".to_owned(),
    });
    context.printer.note("It does not contain the data of nodes; `muster data backups run` saves that.");
    Ok(ExitStatus::DONE)
}

/// A script is not asked, and `--yes` is no answer: nobody would know that the key has to be kept.
fn offer_key(context: &CommandContext) -> Result<Option<PathBuf>, Failure> {
    let is_asked = context.reporter.is_interactive() && context.printer.is_text() && !context.yes;
    let file = config_folder().map(|folder| folder.join(KEY_FILE));
    let Some(file) = file.filter(|file| is_asked && !file.starts_with(&context.paths.state)) else { return Ok(None) };

    let key = if file.exists() { "the key" } else { "a new key" };
    let text = format!("The backup has the keys of all nodes. Encrypt it with {key} in {}?", file.display());
    if !context.ask(&Question::other(text))? {
        return Ok(None);
    }
    create_key(&file)?;
    Ok(Some(file))
}
