//! `muster ca`: named certificate authorities for hosts and people.

mod change;
mod issue;
mod show;

use clap::Subcommand;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::audit;
use muster_console::context::CommandContext;
use muster_operations::ca::changed::{self, ChangedCa};
use muster_types::{SignedDuration, Timestamp};

use crate::declaration::{Declaration, Execution, Route, Run, Section, no_operation};

/// Run certificate authorities for hosts and people
///
/// A CA outlives clusters, and its certificates give no access to agents. Its key is in the state: `muster state backup`
/// saves it. Nodes get and renew certificates by the key `certificates` of their group.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca create lab\n  \
                  muster ca issue lab --host www.lab.example --out www    cert.pem, key.pem and ca.pem\n  \
                  muster ca issue lab --user alice --p12 --out alice      for a browser\n  \
                  muster ca sign lab id_ed25519.pub --user alice          a certificate for SSH\n  \
                  muster ca revoke lab alice\n  \
                  muster ca crl lab > crl.pem")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Create(change::Create),
    Import(change::Import),
    /// List the CAs
    Ls,
    Show(show::Show),
    Issue(issue::Issue),
    Sign(issue::Sign),
    Verify(show::Verify),
    Revoke(change::Revoke),
    Crl(show::Crl),
    Export(show::Export),
    Rotate(change::Rotate),
    Rm(change::Rm),
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(6)),
    documents: &[changed::DOCUMENTS, issue::DOCUMENTS, show::DOCUMENTS],
    execution: |args| {
        Execution::new(match args.action {
            Action::Ls | Action::Show(_) | Action::Verify(_) | Action::Crl(_) => Route::Look(Permission::Read),
            Action::Create(_) | Action::Sign(_) | Action::Revoke(_) | Action::Rotate(_) | Action::Rm(_) => {
                Route::Look(Permission::Admin)
            }
            // They read or write folders, and private keys should not travel.
            Action::Import(_) | Action::Issue(_) | Action::Export(_) => Route::HereOnly,
        })
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(Args { action }: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let order = match &action {
        Action::Ls | Action::Show(_) | Action::Verify(_) | Action::Crl(_) | Action::Export(_) => None,
        Action::Create(args) => Some(format!("ca create {}", args.ca)),
        Action::Import(args) => Some(format!("ca import {}", args.ca)),
        Action::Issue(args) => Some(format!("ca issue {} {}", args.ca, args.holder.name())),
        Action::Sign(args) => Some(format!("ca sign {} {}", args.ca, args.holder.name())),
        Action::Revoke(args) => Some(args.order()),
        Action::Rotate(args) => Some(format!("ca rotate {}", args.ca)),
        Action::Rm(args) => Some(format!("ca rm {}", args.ca)),
    };
    let work = async || Box::pin(carry_out(action, context)).await;
    match order {
        Some(order) => audit::record(context, None, order.into(), work).await,
        None => work().await,
    }
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<ChangedCa, Failure> {
    let Action::Revoke(args) = args.action else { return Err(no_operation()) };
    let changed = audit::record(context, None, args.order().into(), async || args.perform(context).await).await?;
    changed.warn_of_outdated_nodes(context);
    Ok(changed)
}

async fn carry_out(action: Action, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match action {
        Action::Create(args) => change::create(args, context),
        Action::Import(args) => change::import(args, context).await,
        Action::Ls => show::list(context),
        Action::Show(args) => show::show(&args, context),
        Action::Issue(args) => issue::issue(args, context).await,
        Action::Sign(args) => issue::sign(args, context),
        Action::Verify(args) => show::verify(&args, context),
        Action::Revoke(args) => change::revoke(args, context).await,
        Action::Crl(args) => show::crl(&args, context),
        Action::Export(args) => show::export(&args, context),
        Action::Rotate(args) => change::rotate(args, context).await,
        Action::Rm(args) => change::remove(args, context).await,
    }
}

fn one_of<T: Copy + Send + Sync + 'static>(choices: &'static [(&'static str, T)]) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(choices.iter().map(|(name, _)| *name)).try_map(|given| {
        choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(&given)).map(|(_, value)| *value).ok_or("unknown")
    })
}

/// Other tools count days, and the usual parser would take a bare number as seconds.
pub(super) fn duration(text: &str) -> Result<SignedDuration, String> {
    if text.trim().parse::<u64>().is_ok_and(|number| number > 0) {
        return Err(format!("add a unit, as in {}d", text.trim()));
    }
    let time = muster_doc::scalar::duration(text).and_then(|time| time.try_into().ok());
    time.ok_or_else(|| "write a time of at most ten years, as in 8h, 90d or 3650d".to_owned())
}

fn day(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d").to_string()
}
