//! The subcommands of `muster ca` that change no CA.

use std::path::PathBuf;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::ca::views::{CaSummary, CertificateState, CertificateSummary, describe, find};
use muster_operations::ca::{authorities, files, in_file, read};
use muster_pki::named::Verdict;
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use super::day;

/// Show a CA and its certificates
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster ca show lab\n  muster ca show lab alice\n  muster ca show lab --pem > ca.pem"
)]
pub(super) struct Show {
    /// The name of the CA
    ca: String,
    /// Only the certificates with this name or serial number
    certificate: Option<String>,
    /// Also list certificates that have expired
    #[arg(long)]
    all: bool,
    /// Print the certificates of the CA, or the chosen ones
    #[arg(long)]
    pem: bool,
}

/// Check that a certificate is one of this CA, and neither expired nor revoked
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca verify lab www/cert.pem --host www.lab.example")]
pub(super) struct Verify {
    /// The name of the CA
    ca: String,
    /// A certificate in PEM or DER, or one of SSH
    file: PathBuf,
    /// It must be valid for this name or address
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
}

/// Print the revocation list
///
/// It is valid as long as the CA. During a rotation, there is one for each key.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca crl lab > crl.pem")]
pub(super) struct Crl {
    /// The name of the CA
    ca: String,
}

/// Write the files by which OpenSSL, Globus and OpenSSH trust a CA
///
/// Files of other CAs in the folder stay. Run it again after a revocation or rotation.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca export lab --out /etc/grid-security/certificates")]
pub(super) struct Export {
    /// The name of the CA
    ca: String,
    /// The folder for the files
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
}

/// The named CAs.
#[derive(Debug, Serialize, JsonSchema)]
struct CaList {
    version: Version,
    authorities: Vec<CaSummary>,
}

/// A CA with its certificates.
#[derive(Debug, Serialize, JsonSchema)]
struct CaDetails {
    version: Version,
    authority: CaSummary,
    /// The certificates to trust.
    pem: String,
    certificates: Vec<CertificateSummary>,
}

/// Whether a certificate is valid.
#[derive(Debug, Serialize, JsonSchema)]
struct Verification {
    version: Version,
    serial: String,
    name: String,
    not_after: Timestamp,
    /// Null if it is valid.
    problem: Option<String>,
}

/// The revocation lists of a CA.
#[derive(Debug, Serialize, JsonSchema)]
struct RevocationLists {
    version: Version,
    pem: String,
}

/// The files that were written.
#[derive(Debug, Serialize, JsonSchema)]
struct ExportedFiles {
    version: Version,
    files: Vec<PathBuf>,
}

documents! {
    pub(super) const DOCUMENTS:
    "ca-crl" => RevocationLists,
    "ca-export" => ExportedFiles,
    "ca-ls" => CaList,
    "ca-show" => CaDetails,
    "ca-verify" => Verification,
}

pub(super) fn list(context: &CommandContext) -> Result<ExitStatus, Failure> {
    let all = authorities(context).all()?;
    let authorities = all.iter().map(|ca| Ok(describe(ca)?.0)).collect::<Result<Vec<_>, Failure>>()?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&CaList { version: VERSION, authorities })?;
    } else if authorities.is_empty() {
        printer.note("There are no CAs. Create one with: muster ca create NAME");
    } else {
        let rows = authorities.iter().map(|ca| {
            let end = ca.condition.deadline.map(day).unwrap_or_default();
            let rotation = if ca.keys.len() > 1 { "in progress" } else { "-" };
            [
                ca.name.clone(),
                end,
                ca.valid.to_string(),
                ca.due.to_string(),
                ca.revoked.to_string(),
                rotation.to_owned(),
            ]
        });
        printer.line(&table(printer, &["NAME", "EXPIRES", "VALID", "DUE", "REVOKED", "ROTATION"], rows));
        for ca in &authorities {
            warn_of_end(ca, context);
        }
    }
    Ok(ExitStatus::DONE)
}

pub(super) fn show(args: &Show, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (ca, printer) = (authorities(context).open(&args.ca)?, &context.printer);
    let (authority, mut all) = describe(&ca)?;
    match args.certificate.as_deref().map(|wanted| find(&ca, wanted)).transpose()? {
        Some(chosen) => all.retain(|(record, _)| chosen.contains(record)),
        None => all.retain(|(_, summary)| args.all || summary.not_after > Timestamp::now()),
    }
    let (records, certificates): (Vec<_>, Vec<_>) = all.into_iter().unzip();
    if !printer.is_text() {
        printer.json(&CaDetails { version: VERSION, authority, pem: ca.trust().authorities, certificates })?;
    } else if args.pem && args.certificate.is_some() {
        printer.data(&records.into_iter().filter_map(|record| record.certificate).collect::<String>());
    } else if args.pem {
        printer.data(&ca.trust().authorities);
    } else {
        print_keys(&authority, context);
        if !certificates.is_empty() {
            printer.line(&format!("\n{}", certificate_table(&certificates, context)));
        }
        if certificates.iter().any(|it| it.state == CertificateState::Due && it.node.is_none()) {
            printer.hint("issue the certificates that are due again, with `--force` for the same folder");
        }
    }
    Ok(ExitStatus::DONE)
}

pub(super) fn print_keys(ca: &CaSummary, context: &CommandContext) {
    for (position, key) in ca.keys.iter().enumerate() {
        let role = match (key.signs, position) {
            (true, _) => "signs".to_owned(),
            (false, 0) => format!("trusted until `muster ca rotate {} --finish`", ca.name),
            (false, _) => format!("trusted, and signs from {}", day(key.signs_from)),
        };
        let (end, hash, fingerprint) = (day(key.not_after), &key.hash, &key.fingerprint);
        context
            .printer
            .line(&format!("{}: {role}\n  expires  {end}\n  hash     {hash}\n  SHA-256  {fingerprint}", key.subject));
    }
    warn_of_end(ca, context);
}

pub(super) fn certificate_table(certificates: &[CertificateSummary], context: &CommandContext) -> String {
    let rows = certificates.iter().map(|it| {
        let (kind, state, node) =
            (it.kind.as_str().to_owned(), it.state.as_str().to_owned(), it.node.as_deref().unwrap_or("-"));
        [it.name.clone(), kind, state, day(it.not_after), node.to_owned(), it.serial.clone()]
    });
    table(&context.printer, &["NAME", "KIND", "STATE", "EXPIRES", "NODE", "SERIAL"], rows)
}

fn warn_of_end(ca: &CaSummary, context: &CommandContext) {
    if ca.condition.needs_attention() {
        context.reporter.problem(&format!("the CA {}: {}", ca.name, ca.condition.cause), &ca.condition.remedy);
    }
}

pub(super) fn verify(args: &Verify, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (ca, file) = (authorities(context).open(&args.ca)?, read(&args.file, context)?);
    let verdict =
        ca.verify(&file, args.host.as_deref(), Timestamp::now()).map_err(|error| in_file(&args.file, error))?;
    let Verdict { serial, name, not_after, problem } = verdict;
    if problem.is_none() {
        muster_operations::ca::import::warn_of_chain(&ca, context);
    }
    let status = if problem.is_none() { ExitStatus::DONE } else { ExitStatus::FAILED };
    if context.printer.is_text() {
        let result = problem.unwrap_or_else(|| format!("it is valid until {}", day(not_after)));
        context.printer.line(&format!("{name} ({serial}): {result}"));
    } else {
        context.printer.json(&Verification { version: VERSION, serial, name, not_after, problem })?;
    }
    Ok(status)
}

pub(super) fn crl(args: &Crl, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let pem = authorities(context).open(&args.ca)?.trust().revocations;
    if context.printer.is_text() {
        context.printer.data(&pem);
    } else {
        context.printer.json(&RevocationLists { version: VERSION, pem })?;
    }
    Ok(ExitStatus::DONE)
}

pub(super) fn export(args: &Export, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let files = files::export(&authorities(context).open(&args.ca)?, &args.out)?;
    if context.printer.is_text() {
        for file in files {
            context.printer.line(&file.display().to_string());
        }
    } else {
        context.printer.json(&ExportedFiles { version: VERSION, files })?;
    }
    Ok(ExitStatus::DONE)
}
