//! Finds the files of a CA of easy-rsa or OpenSSL, and imports it. Changes none of them.

use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::resources::certificates::conditions::chain_problem;
use muster_engine::certificates::Occasion;
use muster_pki::named::{CaError, ExistingCa, NamedCa, check_name};
use muster_types::Timestamp;

use super::changes::{OutdatedNode, distribute};
use super::{authorities, in_file, password, read};

/// As named by easy-rsa 3 and 2, by `CA.pl` and Globus' simple CA, and by common instructions for OpenSSL.
const CERTIFICATES: [&str; 5] = ["ca.crt", "cacert.pem", "certs/ca.cert.pem", "ca.pem", "certs/cacert.pem"];
const KEYS: [&str; 6] =
    ["private/ca.key", "ca.key", "private/cakey.pem", "private/ca.key.pem", "cakey.pem", "ca-key.pem"];
const LISTS: [&str; 3] = ["crl.pem", "crl/crl.pem", "crl/ca.crl.pem"];
const ISSUED: [&str; 7] =
    ["", "issued", "certs_by_serial", "revoked/certs_by_serial", "renewed/issued", "newcerts", "certs"];
const BELOW: [&str; 4] = ["", "pki", "keys", "demoCA"];

#[derive(Debug)]
pub struct ImportRequest {
    pub folder: Option<PathBuf>,
    /// These two replace the files of the folder.
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub revocation_list: Option<PathBuf>,
    pub password_file: Option<PathBuf>,
}

pub fn import(name: &str, request: &ImportRequest, context: &Context) -> Result<NamedCa, Failure> {
    check_name(name)?;
    let folder = request.folder.as_ref().map(|given| {
        let has_ca = |folder: &PathBuf| CERTIFICATES.iter().any(|name| folder.join(name).exists());
        BELOW.iter().map(|below| given.join(below)).find(has_ca).unwrap_or_else(|| given.clone())
    });
    // A file that may exist, but cannot be examined, is reported when it is read.
    let find = |names: &[&str]| {
        names
            .iter()
            .filter_map(|name| Some(folder.as_ref()?.join(name)))
            .find(|path| !matches!(path.try_exists(), Ok(false)))
    };
    let required = |given: &Option<PathBuf>, names: &[&str], what: &str| {
        let hint = "name the folder of easy-rsa or OpenSSL, or the files with `--cert` and `--key`";
        given
            .clone()
            .or_else(|| find(names))
            .ok_or_else(|| Failure::usage(format!("the {what} of the CA was not found"), hint))
    };
    let certificate = required(&request.certificate, &CERTIFICATES, "certificate")?;
    let key = required(&request.key, &KEYS, "key")?;
    let optional = |path: Option<PathBuf>| path.map(|path| read(&path, context)).transpose();
    let mut existing = ExistingCa {
        certificate: read(&certificate, context)?,
        key: read(&key, context)?,
        password: request.password_file.as_deref().map(password).transpose()?,
        index: find(&["index.txt"]).map(fs_err::read).transpose()?,
        owner_of_index: optional(find(&["index.txt"]).and(find(&CERTIFICATES)))?,
        list_number: optional(find(&["crlnumber"]))?,
        revocation_lists: optional(request.revocation_list.clone().or_else(|| find(&LISTS)))?.into_iter().collect(),
        list_of_folder: optional(find(&LISTS))?,
        issued: folder.as_deref().map(issued).transpose()?.unwrap_or_default(),
    };
    let mut imported = existing.read(Timestamp::now());
    if matches!(imported, Err(CaError::PasswordNeeded)) && context.reporter.is_interactive() {
        existing.password = Some(context.reporter.password(&format!("Password of {}", key.display()))?);
        imported = existing.read(Timestamp::now());
    }
    let imported = imported.map_err(|error| in_file(request.folder.as_ref().unwrap_or(&certificate), error))?;
    let question =
        "Without index.txt or a revocation list, certificates that this CA has revoked are valid again. Import it?";
    if !imported.knows_revocations && !context.confirm(question)? {
        return Err(Failure::declined("nothing was imported", "name its revocation list with `--crl`"));
    }
    let ca = authorities(context).import(name, &imported)?;
    if ca.newest().is_intermediate() {
        context.reporter.notice("Servers that trust this chain also accept what the CAs above it have issued, unless they check the issuer.");
    }
    warn_of_chain(&ca, context);
    Ok(ca)
}

impl ImportRequest {
    /// Whether it only adds files to a CA that was imported before.
    pub fn is_update(&self) -> bool {
        self.folder.is_none() && self.key.is_none() && (self.certificate.is_some() || self.revocation_list.is_some())
    }
}

/// Gives an imported CA a renewed certificate, its chain or newer lists, and sends them to the nodes.
pub async fn update(
    ca: &mut NamedCa,
    request: &ImportRequest,
    context: &Context,
) -> Result<Vec<OutdatedNode>, Failure> {
    let optional = |path: &Option<PathBuf>| path.as_ref().map(|path| read(path, context)).transpose();
    let (chain, lists) = (optional(&request.certificate)?, optional(&request.revocation_list)?);
    ca.update_import(chain.as_deref(), lists.as_deref(), Timestamp::now())?;
    warn_of_chain(ca, context);
    distribute(ca, &[Occasion::Command], context).await
}

pub fn warn_of_chain(ca: &NamedCa, context: &Context) {
    if let Some((cause, remedy)) = chain_problem(ca, Timestamp::now()) {
        context.reporter.warning(&cause);
        context.reporter.hint(&remedy);
    }
}

fn issued(folder: &Path) -> Result<Vec<Vec<u8>>, Failure> {
    let mut files = Vec::new();
    for below in ISSUED.iter().map(|below| folder.join(below)).filter(|below| below.is_dir()) {
        for entry in fs_err::read_dir(below)? {
            let path = entry?.path();
            if path.extension().is_some_and(|ending| ending == "crt" || ending == "pem") && path.is_file() {
                let bytes = fs_err::read(&path)?;
                muster_pki::check_encoding(&path, &bytes)?;
                files.push(bytes);
            }
        }
    }
    Ok(files)
}
