//! `muster access`: shows and ends the access of a person, and replaces keys.

pub(super) mod terms;

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus as _};
use muster_cluster::state::audit;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::access::overview;
use muster_operations::access::person::{self, PersonRequest};
use muster_operations::access::report::{AccessItem, AccessReport, DOCUMENTS, ListedKey};
use muster_operations::access::rotation::{self, Scope};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

const CATCH_UP: &str =
    "these get the change from `muster up` or a controller; run this command again to search them for other keys";
const REPEAT: &str = "when that is solved, run this command again, before you issue new tokens and certificates";
const ENROL: &str =
    "a node that keeps the old keys is refused by its peers; replace it, or run `muster access enrol NODE`";

/// End the access of a person, or replace keys
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster access show alice\n  muster access end alice\n  \
                        muster access keys               all SSH keys, with their owners\n  \
                        muster access rotate             new keys for a cluster\n  \
                        muster access rotate --stolen    after the theft of the state or of a backup")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List a person's tokens, certificates, profiles, accounts, keys and sessions, in all clusters
    Show(Person),
    /// End all of that, after a question; no configuration, rollback or restore gives it back
    ///
    /// Files and running jobs stay, and so do keys in other accounts whose owner is not certain. If nodes were not reached, they are named, and the exit code is 3.
    End(Person),
    /// List the SSH keys of all nodes with their owners, and who has held the state
    Keys,
    /// Open the accounts of a person again, and let cluster files give them keys
    Allow {
        /// The name that `end` was given
        person: String,
    },
    /// Replace the keys of a cluster while its work goes on; continues an interrupted rotation
    Rotate(Rotate),
    /// Give the current keys to nodes that have missed a rotation
    Enrol {
        /// A node set
        nodes: String,
    },
}

#[derive(Debug, clap::Args)]
struct Person {
    /// The name of the person's account; tokens such as alice-phone and keys of alice@laptop count, too
    #[arg(value_name = "PERSON", value_parser = person_name)]
    name: String,
    /// Leave out the item with this name or fingerprint, or the `account` or `login`; can be repeated
    #[arg(long, value_name = "NAME")]
    except: Vec<String>,
    /// Count the operator, profile or certificate with this name as the person's; can be repeated
    #[arg(long, value_name = "NAME")]
    also: Vec<String>,
    /// Count the SSH key with this fingerprint as the person's, in all accounts; can be repeated
    #[arg(long = "key", value_name = "FINGERPRINT", value_parser = fingerprint)]
    keys: Vec<String>,
    /// Include the SSH sessions of which no log says whose they are
    #[arg(long)]
    all_sessions: bool,
}

#[derive(Debug, clap::Args)]
struct Rotate {
    /// Replace the keys of all clusters, CAs and the controller, end all tokens, profiles and invitations, and cut off the
    /// nodes that do not answer
    #[arg(long)]
    stolen: bool,
    /// Replace only the key of the controller's CA
    #[arg(long, conflicts_with = "stolen")]
    controller: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(7)),
    documents: &[DOCUMENTS],
    execution: |args| {
        Execution::new(match &args.action {
            // They would cut the caller off.
            Action::Rotate(rotate) if rotate.stolen || rotate.controller => Route::HereOnly,
            _ => Route::Look(Permission::Admin),
        })
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn person_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let is_name = name.starts_with(char::is_alphabetic) && !name.contains(|c: char| c.is_control() || "/:".contains(c));
    is_name.then(|| name.to_owned()).ok_or_else(|| "write the name of an account, as in `alice`".to_owned())
}

fn fingerprint(text: &str) -> Result<String, String> {
    let is_fingerprint = text.starts_with("SHA256:");
    is_fingerprint.then(|| text.to_owned()).ok_or_else(|| "write it as `ssh-keygen -l` does: SHA256:…".to_owned())
}

impl From<Person> for PersonRequest {
    fn from(Person { name, except, also, keys, all_sessions }: Person) -> Self {
        Self { person: name, except, also, keys, all_sessions }
    }
}

async fn run(Args { action }: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let order = match &action {
        Action::Show(_) | Action::Keys | Action::Rotate(Rotate { dry_run: true, .. }) => None,
        Action::End(person) => Some(format!("access end {}", person.name)),
        Action::Allow { person } => Some(format!("access allow {person}")),
        Action::Rotate(Rotate { stolen: true, .. }) => Some("access rotate --stolen".to_owned()),
        Action::Rotate(_) => Some("access rotate".to_owned()),
        Action::Enrol { nodes } => Some(format!("access enrol {nodes}")),
    };
    let work = async || Box::pin(carry_out(action, context)).await;
    match order {
        Some(order) => audit::record(context, None, order.into(), work).await,
        None => work().await,
    }
}

async fn carry_out(action: Action, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let listed = |report: AccessReport| {
        print_items(&report.items, context);
        report
    };
    let (report, hint) = match action {
        Action::Show(person) => (listed(person::find(&person.into(), context).await?.report), ""),
        Action::End(person) => (end(&person.into(), context).await?, CATCH_UP),
        Action::Keys => (overview::list(context).await?, ""),
        Action::Allow { person } => (listed(person::allow(&person, context).await?), ""),
        Action::Rotate(args) => {
            let report = rotate(&args, context).await?;
            let hint = if report.unreached.iter().any(|it| it.node.is_none()) { REPEAT } else { ENROL };
            (report, hint)
        }
        Action::Enrol { nodes } => (listed(rotation::enrol(&nodes, context).await?), ""),
    };
    if context.printer.is_text() {
        print_rest(&report, context);
    } else {
        context.printer.json(&report)?;
    }
    warn_of_unreached(&report, hint, context);
    Ok(report.status())
}

async fn end(request: &PersonRequest, context: &CommandContext) -> Result<AccessReport, Failure> {
    let access = person::find(request, context).await?;
    access.refuse_unknown(request, context)?;
    access.refuse_lockout(context).await?;
    print_items(&access.report.items, context);
    warn_of_unreached(&access.report, "", context);
    agree(&format!("End the access of {}?", request.person), context)?;
    let report = access.end(context).await?;
    if !report.items.is_empty() {
        let place = if report.unreached.is_empty() { "" } else { " on the nodes that were reached" };
        context.reporter.detail(&format!("This access of {} has ended{place}.", request.person));
    }
    if !report.doubtful.is_empty() {
        let message = format!("still valid, since they may be another person's: {}", report.doubtful.join(", "));
        context.reporter.problem(&message, "run the command again with `--also NAME` or `--except NAME` for each");
    }
    if report.names_holder() {
        let name = &request.person;
        context.reporter.warning(&format!("{name} has held the state, and stays root until its keys are replaced"));
    }
    Ok(report)
}

async fn rotate(args: &Rotate, context: &CommandContext) -> Result<AccessReport, Failure> {
    let scope = match args {
        Rotate { stolen: true, .. } => Scope::Theft,
        Rotate { controller: true, .. } => Scope::Controller,
        _ => Scope::Cluster,
    };
    let plan = rotation::plan(scope, context).await?;
    print_items(&plan.report.items, context);
    if args.dry_run {
        return Ok(plan.report);
    }
    warn_of_unreached(
        &plan.report,
        "nodes that do not answer are cut off from the others, and so are their services",
        context,
    );
    agree("Replace these keys?", context)?;

    let report = plan.apply(context).await?;
    if let Some(fingerprint) = &report.fingerprint {
        context.reporter.detail(&format!("The controller has the fingerprint {fingerprint}"));
    }
    context.reporter.warning("earlier backups lack the new keys: run `muster state backup` now");
    Ok(report)
}

fn agree(question: &str, context: &CommandContext) -> Result<(), Failure> {
    context.confirm(question)?.then_some(()).ok_or_else(|| Failure::declined("nothing was changed", ""))
}

fn print_items(items: &[AccessItem], context: &CommandContext) {
    let printer = &context.printer;
    let rows =
        items.iter().map(|item| vec![item.kind.to_owned(), item.name.clone(), item.place(), item.detail.clone()]);
    match items {
        _ if !printer.is_text() => {}
        [] => printer.note("No access was found."),
        _ => printer.line(&table(printer, &["KIND", "NAME", "WHERE", "WHAT"], rows)),
    }
}

/// Prints what the command does not change.
fn print_rest(report: &AccessReport, context: &CommandContext) {
    let printer = &context.printer;
    if !report.keys.is_empty() {
        let row = |key: &ListedKey| {
            let comment = if key.is_authority { format!("{} (a CA)", key.comment) } else { key.comment.clone() };
            vec![key.fingerprint.clone(), comment, key.owner_name().to_owned(), key.account.clone(), key.place()]
        };
        printer.line(if report.items.is_empty() { "Keys:" } else { "\nKeys that stay:" });
        printer.line(&table(printer, &["KEY", "COMMENT", "OWNER", "ACCOUNT", "WHERE"], report.keys.iter().map(row)));
    }
    if !report.holders.is_empty() {
        printer.line("\nHolders of the state; `muster access rotate` makes their copies useless:");
        print_items(&report.holders, context);
    }
    if !report.remaining.is_empty() {
        printer.line("\nLeft to you:");
        print_items(&report.remaining, context);
    }
}

fn warn_of_unreached(report: &AccessReport, hint: &str, context: &CommandContext) {
    for node in &report.unreached {
        context.reporter.warning(&format!("{}: {}", node.name(), node.reason));
    }
    if !report.unreached.is_empty() && !hint.is_empty() {
        context.reporter.hint(hint);
    }
}
