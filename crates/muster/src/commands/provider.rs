//! `muster provider test`: runs the contract suite of providers against a plug-in.

use std::collections::BTreeSet;
use std::time::Instant;

use clap::builder::PossibleValuesParser;
use muster_api::{AGENT_PORT, BOOTSTRAP_VERSION, Bootstrap};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_cluster::file::provider_settings;
use muster_console::context::CommandContext;
use muster_pki::Authority;
use muster_provider::contract::{self, Outcome};
use muster_provider::{Credentials, Documents, Factory as _, ImageContent, MachineRequest, OpenContext, Size, Tags};
use muster_provider_plugin::{ContractRun, PROGRAM_PREFIX};
use muster_stdx::{FileLock, LockMode};
use muster_types::{ClientToken, ClusterName, NodeName, Redacted};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// The machines of a test are named as if they belonged to this cluster.
const CLUSTER: &str = "provider-test";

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

#[derive(Debug, Serialize, JsonSchema)]
struct ContractCase {
    name: &'static str,
    /// `passed`, `skipped` or `failed`.
    result: &'static str,
    /// Why it has not passed.
    reason: Option<String>,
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
    let suite = prepare(&args, context)?;
    let path = suite.factory.plugin.path.display();
    printer.note(&format!("This creates real machines with {path}, at most 8 at a time. They may cost money."));
    if !context.confirm("Create them?")? {
        printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    }
    let _lock = lock(&suite)?;
    Box::pin(suite.check()).await?;
    Box::pin(suite.clean_up()).await?;
    let interrupt = context.reporter.interrupt("Removing the machines of the test.".to_owned())?;
    let mut cases = Vec::new();
    let ran = interrupt.token.run_until_cancelled(Box::pin(run_cases(&suite, &args, &mut cases, context))).await;
    Box::pin(suite.clean_up()).await?;
    ran.transpose()?;
    let count = |result: &str| cases.iter().filter(|case| case.result == result).count();
    if printer.is_text() {
        printer.line(&format!("{} passed, {} skipped, {} failed", count("passed"), count("skipped"), count("failed")));
    } else {
        printer.json(&ProviderTestResult { version: VERSION, provider: &args.name, cases: &cases })?;
    }
    Ok(interrupt.status().unwrap_or(if count("failed") == 0 { ExitStatus::DONE } else { ExitStatus::FAILED }))
}

async fn run_cases(
    suite: &ContractRun,
    args: &Test,
    cases: &mut Vec<ContractCase>,
    context: &CommandContext,
) -> Result<(), Failure> {
    for name in contract::names() {
        if !args.only.is_empty() && args.only.iter().all(|only| only != name) {
            continue;
        }
        let begun = Instant::now();
        let (result, reason) = match Box::pin(suite.run_case(name)).await? {
            Outcome::Passed => ("passed", None),
            Outcome::Skipped(reason) => ("skipped", Some(reason)),
            Outcome::Failed(reason) => ("failed", Some(reason)),
        };
        let detail = reason.clone().unwrap_or_else(|| duration(begun.elapsed().as_millis()));
        context.printer.note(&format!("{result:<8} {name}: {detail}"));
        cases.push(ContractCase { name, result, reason });
    }
    Ok(())
}

/// Runs nothing.
fn prepare(args: &Test, context: &CommandContext) -> Result<ContractRun, Failure> {
    let name = args.name.as_str();
    let Some(factory) = crate::providers::plugins(&context.paths)?.into_iter().find(|found| found.name() == name)
    else {
        let hint = format!("put an executable file named {PROGRAM_PREFIX}{name} into a folder of PATH");
        return Err(Failure::usage(format!("there is no plug-in `{name}`"), hint));
    };
    let settings = provider_settings::read(&factory, args.settings.as_deref())?;
    let opening = OpenContext {
        scope: CLUSTER.to_owned(),
        documents: Documents::in_memory(),
        // The scope follows from this folder, so each run finds the machines of earlier ones.
        data_dir: context.paths.runtime.join(format!("{CLUSTER}-{name}")),
        runtime_dir: context.paths.runtime.clone(),
        settings,
        credentials: Credentials::new(),
        images: context.paths.images(),
    };
    Ok(ContractRun { factory, context: opening, request: request(args.image.clone())? })
}

/// Its agent starts, and accepts no orders: the key of the CA and the token are discarded.
fn request(image: Option<String>) -> Result<MachineRequest, Failure> {
    let cluster = ClusterName::new(CLUSTER).expect("it is a name");
    let name = NodeName::new("contract-1").expect("it is a name");
    let bootstrap = Bootstrap {
        version: BOOTSTRAP_VERSION,
        ca: Authority::open_or_create(&Documents::in_memory(), &cluster)?.ca_pem().to_owned(),
        cluster,
        node: name.clone(),
        token_sha256: muster_pki::token_hash(muster_pki::new_token()?.expose()),
        port: AGENT_PORT,
    };
    Ok(MachineRequest {
        name,
        token: ClientToken::new(CLUSTER),
        tags: Tags::new(),
        image,
        size: Size::default(),
        content: ImageContent::default(),
        shared_folders: BTreeSet::new(),
        host_folders: Vec::new(),
        settings: None,
        user_data: Redacted::new(serde_json::to_string(&bootstrap).map_err(anyhow::Error::from)?),
    })
}

/// Two runs would remove each other's machines.
fn lock(suite: &ContractRun) -> Result<FileLock, Failure> {
    muster_stdx::create_private_dir(&suite.context.runtime_dir)?;
    let file = muster_stdx::append_private(&suite.context.data_dir.with_extension("lock"))?;
    FileLock::try_acquire(file, LockMode::Exclusive)?
        .ok_or_else(|| Failure::usage("another command is testing this plug-in", "wait until it has ended"))
}
