//! `muster recipe test`: starts a recipe on sandbox nodes, injects failures, and verifies it after each.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_authoring::recipe::test::{self, RecipeTest, RecipeTestResult, Scenario};
use muster_console::context::CommandContext;
use muster_console::output::table::table;

/// Test a recipe on sandbox nodes, with failures
///
/// Creates the cluster from the key `test` of the recipe, or one with a node for each role. After each scenario, the recipe's
/// health checks and its `verify` commands must pass, and `muster plan` must have nothing to do. The cluster is removed at the
/// end.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster recipe test nfs\n  muster recipe test mine --only create --keep\n  \
                        muster recipe test mine --only scale,replace\n  \
                        muster recipe test mine --only edit,remove,upgrade --from old/mine\n  \
                        muster recipe test slurm --only units --hosts 'n[1-4]' --allow-destroy 'n[1-4]'\n\n\
                        Exits with 0 if all scenarios pass, else with 1.")]
pub(super) struct Args {
    /// A built-in recipe, or one in the folder `recipes`
    name: String,
    /// Run only these scenarios; the cluster is always created first
    #[arg(long, value_name = "SCENARIOS", value_delimiter = ',')]
    only: Vec<ScenarioArg>,
    /// Run the scenario `upgrade` from the earlier version of the recipe in this folder
    #[arg(long, value_name = "FOLDER")]
    from: Option<PathBuf>,
    /// Give all groups this image, such as debian-13
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Run on these spare hosts instead of sandbox nodes; only the scenarios create, units and edit can
    #[arg(long, value_name = "HOSTS", conflicts_with_all = ["image", "from"])]
    hosts: Option<String>,
    /// The same hosts again, since the test may overwrite their software and data
    #[arg(long, value_name = "HOSTS", requires = "hosts")]
    allow_destroy: Vec<String>,
    /// Leave the cluster running, for inspection
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ScenarioArg {
    /// Create the cluster, and store data
    Create,
    /// Add a node to each group whose `count` is a range, and remove it, under load
    Scale,
    /// Cut the power of the last node of each group, one after the other
    Crash,
    /// Replace the machine of the first node of each group
    Replace,
    /// Stop and start the whole cluster
    Restart,
    /// Remove the cluster, kill `muster up` while it configures a new one, and run it again
    Interrupt,
    /// Replace the first node of each group with data while the cluster is stopped
    Stopped,
    /// Apply the recipe to nodes that have its software with other data, which must be refused
    Foreign,
    /// Restart each unit of the recipe while work runs, as an update of a library does; only on request
    Units,
    /// Set the values of `edits` and take them back, with work running; only on request
    Edit,
    /// Take the recipe off its groups, and put it back; only on request
    Remove,
    /// Apply the recipe to a cluster that runs the earlier version of `--from`
    Upgrade,
    /// Back up under load, lose all machines, and restore them; only on request
    Backup,
}

impl From<ScenarioArg> for Scenario {
    fn from(arg: ScenarioArg) -> Self {
        match arg {
            ScenarioArg::Create => Self::Create,
            ScenarioArg::Backup => Self::Backup,
            ScenarioArg::Scale => Self::Scale,
            ScenarioArg::Crash => Self::Crash,
            ScenarioArg::Replace => Self::Replace,
            ScenarioArg::Restart => Self::Restart,
            ScenarioArg::Interrupt => Self::Interrupt,
            ScenarioArg::Stopped => Self::Stopped,
            ScenarioArg::Foreign => Self::Foreign,
            ScenarioArg::Units => Self::Units,
            ScenarioArg::Edit => Self::Edit,
            ScenarioArg::Remove => Self::Remove,
            ScenarioArg::Upgrade => Self::Upgrade,
        }
    }
}

pub(super) async fn run(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let only = args.only.iter().copied().map(Scenario::from).collect();
    let request = RecipeTest {
        name: args.name.clone(),
        only,
        from: args.from.clone(),
        image: args.image.clone(),
        keep: args.keep,
        hosts: args.hosts.clone(),
        allow_destroy: args.allow_destroy.clone(),
    };
    let result = test::run(&request, context).await?;
    report(&result, context)?;
    Ok(result.status)
}

fn report(document: &RecipeTestResult, context: &CommandContext) -> Result<(), Failure> {
    let printer = &context.printer;
    if !printer.is_text() {
        return printer.json(document);
    }
    if !document.hosts.is_empty() {
        crate::commands::doctor::show_hosts(&document.hosts, context);
        printer.line("");
    }
    let rows = document.scenarios.iter().map(|result| {
        let verdict = if result.failure.is_none() { "passed" } else { "failed" };
        vec![format!("{:?}", result.scenario).to_lowercase(), verdict.to_owned(), duration(result.duration_ms.into())]
    });
    printer.line(&table(printer, &["SCENARIO", "RESULT", "TIME"], rows));
    let failures: Vec<&str> = document.scenarios.iter().filter_map(|result| result.failure.as_deref()).collect();
    if !failures.is_empty() {
        printer.line(&format!("\n{}", failures.join("\n\n")));
        printer.hint("with `--keep`, the cluster stays for `muster logs` and `muster shell`");
    }
    Ok(())
}
