//! Issues certificates: with a new key, or for the key in a request.

use std::path::{Path, PathBuf};

use muster_api::certificates::KeyType;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_pki::named::{Issued, NamedCa, Pkcs12Cipher, PrivateKey, PublicKey, Request, pkcs12};
use muster_pki::{SecretForm, SecretShape};
use muster_types::{Redacted, SignedDuration, Timestamp};

use super::files::{Output, PRIVATE, PUBLIC, left_over};
use super::{in_file, openvpn, password, read};

const YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);
/// A long working day.
const SSH_USER_LIFETIME: SignedDuration = SignedDuration::from_hours(16);

/// Whom a certificate is for: hosts, or a user.
#[derive(Debug, Default)]
pub struct Holder {
    pub hosts: Vec<String>,
    pub user: Option<String>,
    pub emails: Vec<String>,
    /// Those to which a user may log in with SSH; by default the user's name.
    pub accounts: Vec<String>,
    pub lifetime: Option<SignedDuration>,
}

#[derive(Debug)]
pub struct IssueRequest {
    pub holder: Holder,
    /// By default that of the CA.
    pub key: Option<KeyType>,
    pub folder: PathBuf,
    pub replaces: bool,
    pub pkcs12: Option<Pkcs12Cipher>,
    /// By default, a password is generated.
    pub password_file: Option<PathBuf>,
    /// The cluster with the recipe `openvpn`.
    pub openvpn: Option<String>,
}

impl Holder {
    fn request(&self, is_ssh: bool) -> Result<Request, Failure> {
        let (names, misplaced) = if is_ssh { (&self.accounts, &self.emails) } else { (&self.emails, &self.accounts) };
        if !misplaced.is_empty() {
            return Err(Failure::usage(
                "`--account` is for keys of SSH, and `--email` for others",
                "remove the option",
            ));
        }
        match &self.user {
            Some(user) => {
                Ok(Request::user(user, names, self.lifetime.unwrap_or(if is_ssh { SSH_USER_LIFETIME } else { YEAR }))?)
            }
            None if self.hosts.is_empty() => {
                Err(Failure::usage("nobody is named", "add `--host NAME` or `--user NAME`"))
            }
            None => Ok(Request::host(&self.hosts, self.lifetime.unwrap_or(YEAR))?),
        }
    }
}

/// Returns the files that were written. The key is in these only.
pub async fn issue(
    ca: &mut NamedCa,
    wanted: &IssueRequest,
    context: &Context,
) -> Result<(Issued, Vec<PathBuf>), Failure> {
    let request = wanted.holder.request(false)?;
    let given = wanted.password_file.as_deref().map(portable_password).transpose()?;
    let mut names = vec!["key.pem", "cert.pem", "ca.pem"];
    names.extend(wanted.pkcs12.map(|_| "cert.p12"));
    names.extend(wanted.pkcs12.filter(|_| given.is_none()).map(|_| "p12-password.txt"));
    let profile = match &wanted.openvpn {
        Some(cluster) => Some(Box::pin(openvpn::Profile::of(cluster, ca.name(), context)).await?),
        None => None,
    };
    names.extend(profile.as_ref().map(|profile| profile.file.as_str()));
    let output = Output::reserve(&wanted.folder, &names, wanted.replaces)?;
    // Whoever needs a CA with RSA needs such keys, too.
    let usual = if ca.signer(Timestamp::now()).key_type()? == KeyType::P256 { KeyType::P256 } else { KeyType::Rsa };
    let key = PrivateKey::generate(wanted.key.unwrap_or(usual))?;
    let issued = sign_key(ca, &request, &key.public()?, context)?;
    let (key_pem, trusted) = (key.pem(), ca.trust().authorities);
    let mut contents = vec![
        (key_pem.expose().clone().into(), PRIVATE),
        (issued.text.clone().into(), PUBLIC),
        (trusted.clone().into(), PUBLIC),
    ];
    if let Some(cipher) = wanted.pkcs12 {
        let password =
            given.clone().map_or_else(|| SecretShape { bytes: 16, form: SecretForm::Text }.generate(), Ok)?;
        contents.push((pkcs12(ca, (&issued, &key), &password, cipher)?, PRIVATE));
        contents.extend(given.is_none().then(|| (format!("{}\n", password.expose()).into(), PRIVATE)));
    }
    contents.extend(profile.map(|profile| (profile.with(&trusted, &issued.text, &key_pem).into(), PRIVATE)));
    let written = output.write(&contents)?;
    for path in left_over(&wanted.folder, &written) {
        let message = format!("{} was not replaced, and has another key and certificate", path.display());
        context.reporter.problem(&message, "remove it before you pass the folder on");
    }
    Ok((issued, written))
}

/// Signs a certificate request or a public key of SSH. Asks before it takes the names of a request.
pub fn sign(ca: &mut NamedCa, file: &Path, mut holder: Holder, context: &Context) -> Result<Issued, Failure> {
    let (key, requested) = PublicKey::read(&read(file, context)?).map_err(|error| in_file(file, error))?;
    let takes_names = holder.user.is_none() && holder.hosts.is_empty();
    if takes_names {
        holder.hosts = requested;
    }
    let request = holder.request(key.is_ssh())?;
    if takes_names && !context.confirm(&format!("Sign a certificate for the host {}?", holder.hosts.join(", ")))? {
        return Err(Failure::declined("nothing was signed", "choose the names with `--host` or `--user`"));
    }
    sign_key(ca, &request, &key, context)
}

fn sign_key(ca: &mut NamedCa, request: &Request, key: &PublicKey, context: &Context) -> Result<Issued, Failure> {
    let issued = ca.issue(request, key, Timestamp::now())?;
    if ca.key_of(&issued.record).is_some_and(|key| key.not_after == issued.record.not_after) {
        let message = format!("the certificate ends with its CA, on {}", issued.record.not_after.strftime("%Y-%m-%d"));
        context.reporter.problem(&message, &format!("`muster ca rotate {}` gives the CA a new key", ca.name()));
    }
    Ok(issued)
}

fn portable_password(file: &Path) -> Result<Redacted<String>, Failure> {
    let password = password(file)?;
    if password.expose().is_empty() || !password.expose().bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        let message = format!("the password in {} is empty, or has characters outside of ASCII", file.display());
        return Err(Failure::usage(message, "choose another: Java and some phones cannot open such a file"));
    }
    Ok(password)
}
