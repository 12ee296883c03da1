//! `muster provider test`: runs the contract suite of providers against a plug-in.

use std::path::Path;

use async_trait::async_trait;
use clap::builder::PossibleValuesParser;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::this_machine::plugin_test::{self, ContractCase, Suite};
use muster_provider::contract::{self, Outcome};
use muster_provider::{Factory as _, OpenContext};
use muster_provider_plugin::{ContractRun, PROGRAM_PREFIX};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Test a plug-in for a provider
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster provider test libvirt --image debian-12.qcow2")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Check with real machines that a plug-in does what Muster relies on
    ///
    /// Creates about 30 machines, at most 8 at a time, and removes them. If it is killed, the next run removes those that are left.
    #[command(after_help = "Examples:\n  muster provider test libvirt --image debian-12.qcow2\n  \
                            muster provider test mine --settings '{ zone: a }' --only a_running_machine_answers\n\n\
                            Exits with 0 if no case fails, else with 1.")]
    Test(Test),
}

#[derive(Debug, clap::Args)]
struct Test {
    /// The plug-in, whose program is `muster-provider-NAME`
    name: String,
    /// The provider's settings, as in a cluster file
    #[arg(long, value_name = "YAML")]
    settings: Option<String>,
    /// The image of the machines
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Run only these cases
    #[arg(long, value_name = "CASES", value_delimiter = ',', hide_possible_values = true)]
    #[arg(value_parser = PossibleValuesParser::new(contract::names()))]
    only: Vec<String>,
}

/// The results of the cases that have run.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ProviderTestResult<'a> {
    version: Version,
    provider: &'a str,
    cases: &'a [ContractCase],
}

documents! {
    const DOCUMENTS:
    "provider-test" => ProviderTestResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("compat", 9, "provider")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (Action::Test(args), printer) = (args.action, &context.printer);
    let suite = PluginSuite(prepare(&args, context)?);
    let Some((cases, status)) = plugin_test::test(&suite, &args.only, context).await? else {
        printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };

    let count = |result: &str| cases.iter().filter(|case| case.result == result).count();
    if printer.is_text() {
        printer.line(&format!("{} passed, {} skipped, {} failed", count("passed"), count("skipped"), count("failed")));
    } else {
        printer.json(&ProviderTestResult { version: VERSION, provider: &args.name, cases: &cases })?;
    }
    Ok(status)
}

struct PluginSuite(ContractRun);

#[async_trait(?Send)]
impl Suite for PluginSuite {
    fn program(&self) -> &Path {
        self.0.factory.plugin.path
    }

    fn opening(&self) -> &OpenContext {
        &self.0.context
    }

    async fn check(&self) -> Result<(), Failure> {
        Ok(Box::pin(self.0.check()).await?)
    }

    async fn run_case(&self, name: &str) -> Result<Outcome, Failure> {
        Ok(Box::pin(self.0.run_case(name)).await?)
    }

    async fn clean_up(&self) -> Result<(), Failure> {
        Ok(Box::pin(self.0.clean_up()).await?)
    }
}

/// Runs nothing.
fn prepare(args: &Test, context: &CommandContext) -> Result<ContractRun, Failure> {
    let name = args.name.as_str();
    let Some(factory) = crate::providers::plugins(&context.paths)?.into_iter().find(|found| found.name() == name)
    else {
        let hint = format!("put an executable file named {PROGRAM_PREFIX}{name} into a folder of PATH");
        return Err(Failure::usage(format!("there is no plug-in `{name}`"), hint));
    };
    let opening = plugin_test::opening(&factory, args.settings.as_deref(), context)?;
    Ok(ContractRun { factory, context: opening, request: plugin_test::request(args.image.clone())? })
}
