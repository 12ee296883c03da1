//! `muster ca issue` and `muster ca sign`.

use std::path::PathBuf;

use muster_api::certificates::KeyType;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::ca::authorities;
use muster_operations::ca::issue::{self, Holder, IssueRequest};
use muster_operations::ca::views::{CertificateSummary, certificate};
use muster_pki::named::{Issued, NamedCa, Pkcs12Cipher};
use muster_types::SignedDuration;
use schemars::JsonSchema;
use serde::Serialize;

use super::{duration, one_of};

#[derive(Debug, clap::Args)]
pub(super) struct HolderArgs {
    /// A name or address of a server; repeat it, or separate several by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "user")]
    host: Vec<String>,
    /// The name of a person
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// An e-mail address of that person
    #[arg(long, value_name = "ADDRESS", requires = "user", conflicts_with = "host")]
    email: Vec<String>,
    /// How long it is valid; default: 365d, and 16h for a person's key of SSH
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lifetime: Option<SignedDuration>,
}

/// Create a key and its certificate
///
/// Writes key.pem, cert.pem and ca.pem. The CA keeps no copy of the key.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca issue lab --host www.lab.example,10.0.0.7 --out www\n  \
                  muster ca issue lab --user alice --p12 --out alice\n  \
                  muster ca issue lab --user alice --ovpn office --out alice")]
pub(super) struct Issue {
    /// The name of the CA
    pub(super) ca: String,
    #[command(flatten)]
    pub(super) holder: HolderArgs,
    /// The folder for the files
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// Replace files that exist
    #[arg(long)]
    force: bool,
    /// The type of the key; default: rsa if the CA has such a key, otherwise p256
    #[arg(long, value_name = "TYPE", ignore_case = true, value_parser = one_of(&KeyType::NAMES))]
    key: Option<KeyType>,
    /// Also write cert.p12 for browsers and Java, and its password to p12-password.txt
    #[arg(long)]
    p12: bool,
    /// Encrypt it with 3DES, for Apple's devices and older Android and Windows
    #[arg(long, requires = "p12")]
    legacy: bool,
    /// Take its password from the first line of this file
    #[arg(long, value_name = "FILE", requires = "p12")]
    password_file: Option<PathBuf>,
    /// Also write CLUSTER.ovpn, a profile for the recipe `openvpn` of this cluster
    #[arg(long, value_name = "CLUSTER")]
    ovpn: Option<String>,
}

/// Sign a certificate request or a public key of SSH, and print the certificate
///
/// Without --host and --user, it asks whether to take the host names of the request.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ca sign lab www.csr --host www.lab.example > www.pem\n  \
                  muster ca sign lab id_ed25519.pub --user alice > id_ed25519-cert.pub")]
pub(super) struct Sign {
    /// The name of the CA
    pub(super) ca: String,
    /// A request in PEM or DER, or a public key of SSH
    file: PathBuf,
    #[command(flatten)]
    pub(super) holder: HolderArgs,
    /// An account to which the person may log in with SSH; default: the person's name
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "user", conflicts_with = "host")]
    account: Vec<String>,
}

/// A new certificate.
#[derive(Debug, Serialize, JsonSchema)]
struct IssuedCertificate {
    version: Version,
    certificate: CertificateSummary,
    /// PEM, or a line of OpenSSH.
    text: String,
    files: Vec<PathBuf>,
}

documents! {
    pub(super) const DOCUMENTS:
    "ca-issue" | "ca-sign" => IssuedCertificate,
}

impl HolderArgs {
    pub(super) fn name(&self) -> String {
        self.user.clone().unwrap_or_else(|| self.host.join(","))
    }

    fn holder(self, accounts: Vec<String>) -> Holder {
        Holder { hosts: self.host, user: self.user, emails: self.email, accounts, lifetime: self.lifetime }
    }
}

pub(super) async fn issue(args: Issue, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let request = IssueRequest {
        holder: args.holder.holder(Vec::new()),
        key: args.key,
        folder: args.out,
        replaces: args.force,
        pkcs12: args.p12.then_some(if args.legacy { Pkcs12Cipher::TripleDes } else { Pkcs12Cipher::Aes }),
        password_file: args.password_file,
        openvpn: args.ovpn,
    };
    let mut ca = authorities(context).open(&args.ca)?;
    let (issued, files) = issue::issue(&mut ca, &request, context).await?;
    report(&ca, issued, files, context)
}

pub(super) fn sign(args: Sign, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let mut ca = authorities(context).open(&args.ca)?;
    let issued = issue::sign(&mut ca, &args.file, args.holder.holder(args.account), context)?;
    if context.printer.is_text() {
        context.printer.data(&issued.text);
    }
    report(&ca, issued, Vec::new(), context)
}

fn report(
    ca: &NamedCa,
    Issued { record, text }: Issued,
    files: Vec<PathBuf>,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    if context.printer.is_text() {
        let end = record.not_after.strftime("%Y-%m-%d %H:%M UTC");
        context.printer.note(&format!("Issued {} for {}, valid until {end}.", record.serial, record.name));
        for file in files {
            context.printer.line(&file.display().to_string());
        }
    } else {
        context.printer.json(&IssuedCertificate {
            version: VERSION,
            certificate: certificate(ca, &record),
            text,
            files,
        })?;
    }
    Ok(ExitStatus::DONE)
}
