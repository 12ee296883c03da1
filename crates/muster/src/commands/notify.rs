//! `muster notify`: tests the notifications of a cluster.

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_console::output::table::table;
use muster_controller::notify::trial::{NotifyTest, TestedTarget, send_tests};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Test the mail, webhooks and heartbeat of a cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster notify test")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Send a test to each target under `notify`, from the controller's machine if there is a controller
    #[command(after_help = "Examples:\n  muster notify test\n  muster -c lab notify test --json\n\n\
                            Exits with 0 if all targets accept the test, 1 if none does, else 3.")]
    Test,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(8)),
    documents: &[&[DocumentType::of::<NotifyTest>("notify-test")]],
    execution: |_| Execution {
        order: Some("notify test".to_owned().into()),
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| match args.command {
        Command::Test => Box::pin(test(context)),
    }),
};

async fn test(context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (result, printer) = (Box::pin(send_tests(context)).await?, &context.printer);
    if printer.is_text() {
        let rows = result.targets.iter().map(|TestedTarget { name, description, problem }| match problem {
            None => [name.clone(), printer.data_tone("sent", Tone::Good), description.clone()],
            Some(problem) => {
                [name.clone(), printer.data_tone("failed", Tone::Bad), format!("{description}: {problem}")]
            }
        });
        printer.line(&table(printer, &["TARGET", "RESULT", "WHAT"], rows));
    } else {
        printer.json(&result)?;
    }
    Ok(match result.targets.iter().filter(|target| target.problem.is_some()).count() {
        0 => ExitStatus::DONE,
        failed if failed < result.targets.len() => ExitStatus::PARTLY,
        _ => ExitStatus::FAILED,
    })
}
