//! The `muster` program: parses the command line and runs the command.

mod audit;
mod backups;
mod cli;
mod commands;
mod declaration;
mod internal;
mod nested;
mod operation;
mod options;
mod providers;
mod remote;
mod storage;

use std::process::ExitCode;
use std::sync::{Arc, Once};

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::lock_wait::LockWait;
use muster_cluster::context::{Choosing, Context};
use muster_cluster::controller::logins;
use muster_cluster::store::migrations::tables;
use muster_console::context::CommandContext;
use muster_console::output::{Format, Printer};
use muster_console::startup::{Log, start_log, with_runtime};

use crate::cli::Command;
use crate::declaration::Route;
use crate::providers::REGISTRY;
use crate::remote::Executor;

fn main() -> ExitCode {
    if let Err(error) = muster_sys::environment::restore() {
        Printer::new(Format::Text).failure(&Failure::from(error));
        return ExitStatus::FAILED.into();
    }
    if let Ok(password) = std::env::var(muster_storage::PASSWORD_VARIABLE) {
        Printer::new(Format::Text).raw(format!("{password}\n").as_bytes());
        return ExitStatus::DONE.into();
    }
    muster_sys::nss::without_modules();
    let mut words = std::env::args_os();
    if let Some(name) = cli::multicall::called(words.next().as_deref()) {
        return (name.run)(name.word, words.collect()).into();
    }
    if cli::complete::answered() {
        return ExitStatus::DONE.into();
    }
    let cli = match cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are not errors; everything else is a usage error.
            let status = if error.use_stderr() { ExitStatus::USAGE } else { ExitStatus::DONE };
            error.print().ok();
            return status.into();
        }
    };
    // The first two must start while the process has a single thread.
    match cli.command {
        Command::Internal(command) => command.run(),
        Command::Listed(commands::Command::Worker(args)) => {
            commands::worker::guard(*args, |args| run(&cli.global, commands::Command::Worker(Box::new(args)))).into()
        }
        Command::Listed(command) => command.run_program().unwrap_or_else(|command| run(&cli.global, command)).into(),
    }
}

fn run(global: &cli::Global, command: commands::Command) -> ExitStatus {
    let format = match (global.json, global.jsonl) {
        (true, _) => Format::Json,
        (_, true) => Format::JsonLines,
        _ => Format::Text,
    };
    let printer = Printer::new(format);
    let execution = command.execution();
    start_log(if global.verbose { Log::Everything } else { execution.log });
    muster_controller::commands::disable_terminal_processing();
    // Processes that keep running, such as the controller, have their own rules for leases.
    let lock_timeout = global.lock_timeout.filter(|_| execution.route.permission().is_some());
    let work = async |context: &CommandContext| {
        let choosing = Choosing {
            inherited: global.cluster.clone().filter(|_| global.is_cluster_inherited),
            announcement: matches!(execution.route, Route::Change(_)).then(|| Arc::new(Once::new())),
        };
        let context = &CommandContext {
            app: Context {
                choosing,
                yes: global.yes,
                lock_wait: lock_timeout.map(LockWait::new),
                ..context.app.clone()
            },
            is_direct: global.direct,
            controller: global.context.clone(),
            printer: printer.clone(),
        };
        if let Executor::Controller(answering) = Executor::choose(global, &execution)?
            && let Some(status) = Box::pin(remote::run(&answering, &execution, context)).await?
        {
            return Ok(status);
        }
        let work = async || run_when_unlocked(command, context).await;
        let result = Box::pin(audit::recorded(execution.order, context, work)).await;
        // A command that uses only documents has not told the user yet.
        tables::announce(&*context.reporter);
        if matches!(execution.route, Route::Change(_) | Route::Look(Permission::Admin))
            && let Err(failure) = Box::pin(logins::withdraw_unused(context)).await
        {
            // The next command tries again.
            tracing::warn!("cannot check where the controller's SSH key is needed: {}", failure.message());
        }
        result
    };
    let result = with_runtime(REGISTRY, printer.clone(), global.cluster.clone(), work);
    let result = result.and_then(|status| printer.loss().map_or(Ok(status), Err));
    result.unwrap_or_else(|failure| {
        printer.failure(&failure);
        failure.status()
    })
}

/// Starts the command anew after each wait for the lock of its cluster.
async fn run_when_unlocked(mut command: commands::Command, context: &CommandContext) -> Result<ExitStatus, Failure> {
    loop {
        let result = command.run(context).await;
        if !context.lock_wait.as_deref().is_some_and(LockWait::take_restart) {
            return result;
        }
        let Ok(Command::Listed(again)) = cli::parse(std::env::args_os()).map(|cli| cli.command) else { return result };
        command = again;
    }
}
