//! `muster scale`: changes the number of nodes in groups, within the limits of the file.

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file;
use muster_cluster::run::apply::{ApplyRequest, apply};
use muster_cluster::run::scale::{RemovalOrder, Wanted};
use muster_engine::Extent;
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, Route, Run, Section, reported};
use crate::options::ApplyArgs;

const HINT: &str = "use for example `muster scale compute=4`";

/// Change the number of nodes in groups, within the range of `count` in the file
///
/// The number is saved: later runs of `up` use it, too. It applies the edits of the file only in the checkout from which the
/// latest version came, and never shortens or drops the expiry. Elsewhere it uses the current version. Nodes with the highest
/// numbers are removed first, unless you choose otherwise; they are drained before if their recipe supports it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster scale compute=4\n  muster scale slurm compute=+1 login=0\n  \
                        muster scale compute=2 --yes        remove nodes without confirmation\n  \
                        muster scale compute=2 --oldest     remove the oldest nodes; to remove nodes by name: `muster node rm`")]
pub(crate) struct Args {
    /// The cluster, if it is not the default one; then groups with numbers: compute=4, compute=+1, compute=-1
    #[arg(required = true, value_name = "[CLUSTER] GROUP=N")]
    words: Vec<String>,
    /// The cluster file; default: the one that the cluster was created from
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Remove the oldest nodes
    #[arg(long, conflicts_with = "newest")]
    oldest: bool,
    /// Remove the newest nodes
    #[arg(long)]
    newest: bool,
    #[command(flatten)]
    apply: ApplyArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(4)),
    documents: &[&[DocumentType::of::<muster_app::outcome::RunResult<'_>>("scale")]],
    execution: |_| Execution { secrets: SentSecrets::All, ..Execution::new(Route::Change(Permission::Operate)) },
    run: Run::Command(|args, context| reported(perform(args, context))),
};

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<RunEnd>, Failure> {
    let (cluster, scale) = read(&args.words)?;
    let cluster = cluster_file::open(context, cluster, args.file.as_deref()).await?;
    let again = format!("muster scale {}", args.words.join(" "));
    let victims = match (args.oldest, args.newest) {
        (true, _) => RemovalOrder::Oldest,
        (_, true) => RemovalOrder::Newest,
        _ => RemovalOrder::Highest,
    };
    let request =
        ApplyRequest { scale, victims, ..ApplyRequest::new("scale", again, Extent::Edits, args.apply.options()) };
    apply(request, &cluster, context).await
}

/// Returns the cluster, if given, and the numbers.
fn read(words: &[String]) -> Result<(Option<&str>, Vec<Wanted>), Failure> {
    let (cluster, numbers) = match words {
        [first, rest @ ..] if !first.contains('=') => (Some(first.as_str()), rest),
        all => (None, all),
    };
    if numbers.is_empty() {
        return Err(Failure::usage("no group given", HINT));
    }
    let numbers: Result<_, String> = numbers.iter().map(|word| word.parse()).collect();
    Ok((cluster, numbers.map_err(|error| Failure::usage(error, HINT))?))
}
