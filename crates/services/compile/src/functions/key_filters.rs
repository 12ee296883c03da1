//! Template filters for secrets that are keys: `derived_ssh_key`, `ssh_public_key`, `ca_certificate`, `certificate` and `private_key`.

use muster_doc::template::{Environment, TemplateError, TemplateErrorKind, error_with_hint};
use muster_pki::{PkiError, RecipeAuthority};

fn error(message: String) -> TemplateError {
    TemplateError::new(TemplateErrorKind::InvalidOperation, message)
}

pub(crate) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("derived_ssh_key", |secret: &str, purpose: &str| {
        let key = secret.starts_with("<secret ").then(|| secret.to_owned());
        key.or_else(|| muster_pki::derived_ssh_key(secret, purpose))
            .ok_or_else(|| error("cannot derive a key".to_owned()))
    });
    environment.add_filter("ssh_public_key", |secret: &str| {
        let key = hidden(secret, "public key").or_else(|| muster_pki::ssh_public_key(secret));
        key.ok_or_else(|| error("`ssh_public_key` takes a secret with `as: ssh-key`".to_owned()))
    });
    environment.add_filter("ca_certificate", |secret: &str| {
        derive(secret, "certificate", |authority| Ok(authority.certificate().to_owned()))
    });
    environment.add_filter("certificate", |secret: &str, names: Vec<String>| {
        derive(secret, "certificate", |authority| authority.certificate_for(&names))
    });
    environment.add_filter("private_key", |secret: &str, names: Vec<String>| {
        derive(secret, "private key", |authority| authority.key_for(&names))
    });
}

/// `muster file render` gives templates the name of a secret instead of its value.
fn hidden(secret: &str, what: &str) -> Option<String> {
    secret.strip_prefix("<secret ").map(|name| format!("<{what} from the secret {name}"))
}

fn derive(
    secret: &str,
    what: &str,
    make: impl FnOnce(&RecipeAuthority) -> Result<String, PkiError>,
) -> Result<String, TemplateError> {
    if let Some(text) = hidden(secret, what) {
        return Ok(text);
    }
    let authority = RecipeAuthority::parse(secret);
    let authority = authority.ok_or_else(|| error(format!("a {what} is made from a secret with `as: ca`")))?;
    make(&authority).map_err(|failed| error_with_hint(failed.to_string(), "use host names and addresses in ASCII"))
}
