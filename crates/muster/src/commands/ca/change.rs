//! The subcommands of `muster ca` that create, change and remove CAs.

use std::path::PathBuf;

use muster_api::certificates::KeyType;
use muster_app::document::VERSION;
use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus as _};
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_operations::ca::authorities;
use muster_operations::ca::changed::ChangedCa;
use muster_operations::ca::changes::{self, OutdatedNode};
use muster_operations::ca::import::ImportRequest;
use muster_operations::ca::views::{CaSummary, certificate, describe};
use muster_pki::named::{NamedCa, NewCa, Reason};
use muster_types::SignedDuration;

use super::show::{certificate_table, print_keys};
use super::{duration, one_of};

const BACK_UP: &str = "its key cannot be created again: save it with `muster state backup`";

/// Create a CA
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca create lab\n  muster ca create grid --key rsa")]
pub(super) struct Create {
    /// Its name
    pub(super) ca: String,
    /// The type of its key; Globus needs RSA
    #[arg(long, value_name = "TYPE", default_value = "p256", ignore_case = true, value_parser = one_of(&KeyType::NAMES))]
    key: KeyType,
    /// The organization in all its certificates; default: its name
    #[arg(long, value_name = "NAME")]
    organization: Option<String>,
    /// How long it is valid
    #[arg(long, value_name = "DURATION", default_value = "3650d", value_parser = duration)]
    lifetime: SignedDuration,
}

/// Take over a CA of easy-rsa or OpenSSL, with its certificates and revocations
///
/// Its files are only read. Stop using them afterwards: each copy would lack the revocations of the other.
/// For a CA that was imported before, --cert or --crl alone add a renewed certificate, its chain, or newer lists.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster ca import lab ~/easy-rsa/pki\n  muster ca import lab --cert ca.crt --key ca.key"
)]
pub(super) struct Import {
    /// Its name in Muster
    pub(super) ca: String,
    /// The folder with index.txt
    folder: Option<PathBuf>,
    /// Its certificate, with those of the CAs above it
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Its revocation list, with those of the CAs above it
    #[arg(long, value_name = "FILE")]
    crl: Option<PathBuf>,
    /// Take the password of the key from the first line of this file, instead of asking
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// Revoke certificates, and send the new list to the nodes that use the CA
///
/// A node whose certificate is revoked gets a new key and certificate. If nodes were not reached, they are named, and the
/// exit code is 3.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster ca revoke lab alice\n  muster ca revoke lab www.lab.example --reason key-compromise"
)]
pub(super) struct Revoke {
    /// The name of the CA
    pub(super) ca: String,
    /// A serial number, a name for all its certificates, or the file of a certificate
    #[arg(required = true, value_name = "CERTIFICATE")]
    pub(super) certificates: Vec<String>,
    /// What the revocation list says
    #[arg(long, default_value = "unspecified", value_parser = one_of(&Reason::NAMES))]
    reason: Reason,
}

/// Give a CA a new key
///
/// Both keys are trusted from now on. The old one signs during the overlap, in which you give clients the new ca.pem.
/// --finish later ends the trust in the old key.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster ca rotate lab\n  muster ca rotate lab --overlap 0s\n  muster ca rotate lab --finish"
)]
pub(super) struct Rotate {
    /// The name of the CA
    pub(super) ca: String,
    /// The time until the new key signs
    #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = duration)]
    overlap: SignedDuration,
    /// The type of the new key; default: that of the old one
    #[arg(long, value_name = "TYPE", ignore_case = true, value_parser = one_of(&KeyType::NAMES))]
    key: Option<KeyType>,
    /// Stop trusting the old key
    #[arg(long, conflicts_with_all = ["overlap", "key"])]
    finish: bool,
    /// After a theft: add a key, and stop trusting all others at once
    #[arg(long, conflicts_with_all = ["overlap", "finish"])]
    replace: bool,
}

/// Delete a CA with its keys
#[derive(Debug, clap::Args)]
pub(super) struct Rm {
    /// The name of the CA
    pub(super) ca: String,
}

pub(super) fn create(args: Create, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let new = NewCa { organization: args.organization, key: args.key, lifetime: args.lifetime };
    report_key(&authorities(context).create(&args.ca, &new)?, Vec::new(), context)
}

pub(super) async fn import(args: Import, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Import { ca, folder, cert: certificate, key, crl: revocation_list, password_file } = args;
    let request = ImportRequest { folder, certificate, key, revocation_list, password_file };
    if request.is_update()
        && let Ok(mut ca) = authorities(context).open(&ca)
    {
        let outdated = muster_operations::ca::import::update(&mut ca, &request, context).await?;
        return report_key(&ca, outdated, context);
    }
    let ca = muster_operations::ca::import::import(&ca, &request, context)?;
    let (CaSummary { valid, revoked, .. }, _) = describe(&ca)?;
    context.reporter.detail(&format!("Imported certificates: {valid} valid, {revoked} revoked."));
    report_key(&ca, Vec::new(), context)
}

impl Revoke {
    /// The entry for the audit log.
    pub(super) fn order(&self) -> String {
        format!("ca revoke {} {}", self.ca, self.certificates.join(" "))
    }

    pub(super) async fn perform(&self, context: &Context) -> Result<ChangedCa, Failure> {
        let mut ca = authorities(context).open(&self.ca)?;
        let (records, outdated) = changes::revoke(&mut ca, &self.certificates, self.reason, context).await?;
        let revoked = records.iter().map(|record| certificate(&ca, record)).collect();
        Ok(ChangedCa { version: VERSION, authority: describe(&ca)?.0, revoked, outdated })
    }
}

pub(super) async fn revoke(args: Revoke, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let changed = args.perform(context).await?;
    if context.printer.is_text() && changed.revoked.is_empty() {
        context.printer.note("Nothing was revoked, because these certificates have expired.");
    } else if context.printer.is_text() {
        context.printer.line(&certificate_table(&changed.revoked, context));
        context.printer.hint(&format!(
            "servers that Muster does not manage need the new list: `muster ca crl {0}` or `muster ca export {0}`",
            args.ca
        ));
    }
    finish(&changed, context)
}

pub(super) async fn rotate(args: Rotate, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let mut ca = authorities(context).open(&args.ca)?;
    let outdated = if args.finish {
        changes::finish_rotation(&mut ca, context).await?
    } else if args.replace {
        changes::replace(&mut ca, args.key, context).await?
    } else {
        changes::rotate(&mut ca, args.key, args.overlap, context).await?
    };
    report_key(&ca, outdated, context)
}

pub(super) async fn remove(args: Rm, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let ca = authorities(context).open(&args.ca)?;
    let (authority, _) = describe(&ca)?;
    changes::remove(&ca, context).await?;
    context.reporter.detail(&format!("The CA {} was deleted.", args.ca));
    finish(&ChangedCa { version: VERSION, authority, revoked: Vec::new(), outdated: Vec::new() }, context)
}

fn report_key(ca: &NamedCa, outdated: Vec<OutdatedNode>, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (authority, _) = describe(ca)?;
    if context.printer.is_text() {
        print_keys(&authority, context);
        context.printer.hint(BACK_UP);
    }
    finish(&ChangedCa { version: VERSION, authority, revoked: Vec::new(), outdated }, context)
}

fn finish(changed: &ChangedCa, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if !context.printer.is_text() {
        context.printer.json(changed)?;
    }
    changed.warn_of_outdated_nodes(context);
    Ok(changed.status())
}
