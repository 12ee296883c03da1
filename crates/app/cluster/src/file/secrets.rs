//! Reads the secrets that a cluster file takes from the environment, from files and from commands.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_doc::{Diagnostic, Node, Tree, codes};
use muster_engine::compile::Compiled;
use muster_files::local_commands::output;
use muster_pki::Secrets;
use muster_spec::{ClusterSpec, SecretSource, SecretSpec};
use muster_types::Redacted;
use muster_types::text;

use crate::context::Context;
use crate::context::LocalCommands;

const FILE_BYTES_MAX: u64 = 1 << 20;

const ELSEWHERE: &str = "the file was uploaded by a remote client, which did not send its secrets";

type UploadedSecrets = BTreeMap<String, Redacted<String>>;
/// Values, or the reason why there is none, as text.
type Found = BTreeMap<String, Result<String, String>>;

/// File with the client's secrets, by cluster, among the files that a client uploads.
pub const SENT: &str = ".muster/secrets.json";

/// Reads all secrets on the client, for a remote controller, which reads none itself.
pub fn read_all(compiled: &Compiled, is_wanted: impl Fn(&SecretSpec) -> bool) -> Found {
    compiled
        .brought_secrets()
        .filter(|(secret, _)| is_wanted(secret))
        .map(|(secret, folder)| (secret.name.value.clone(), read(&secret.source, folder)))
        .collect()
}

/// Stands for the name of the cluster in `SENT`, if the client has not read its file.
const ANY_CLUSTER: &str = "*";

/// The content of `SENT` for secrets whose values a client has given.
pub fn for_any_cluster(values: &BTreeMap<String, Redacted<String>>) -> Vec<u8> {
    let found: Found = values.iter().map(|(name, value)| (name.clone(), Ok(value.expose().clone()))).collect();
    serde_json::json!({ ANY_CLUSTER: found }).to_string().into_bytes()
}

fn sent(compiled: &Compiled, context: &Context) -> Result<Found, Failure> {
    sent_for(&compiled.spec.name.value, context)
}

pub(crate) fn sent_for(cluster: &muster_types::ClusterName, context: &Context) -> Result<Found, Failure> {
    let (Some(reach), Some(_)) = (&context.reach, &context.caller) else { return Ok(Found::new()) };
    match fs_err::read(reach.root.join(SENT)) {
        Ok(text) => {
            let mut all: BTreeMap<String, Found> = serde_json::from_slice(&text).map_err(anyhow::Error::from)?;
            let mut found = all.remove(cluster.as_str()).unwrap_or_default();
            found.extend(all.remove(ANY_CLUSTER).unwrap_or_default());
            Ok(found)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Found::new()),
        Err(error) => Err(error.into()),
    }
}

/// Secrets for read-only commands: those that can be read without running a command. For the others, templates see the last
/// known value or a placeholder.
pub fn look(compiled: &Compiled, context: &Context) -> UploadedSecrets {
    let sent = sent(compiled, context).unwrap_or_default();
    let without_commands = |(secret, folder): (&SecretSpec, &Path)| {
        let value = match &secret.source {
            _ if context.local_commands == LocalCommands::Denied => sent.get(&secret.name.value)?.clone().ok()?,
            SecretSource::Command(_) => return None,
            source => read(source, folder).ok()?,
        };
        Some((secret.name.value.clone(), Redacted::new(value)))
    };
    compiled.brought_secrets().filter_map(without_commands).collect()
}

/// Reads all secrets, for commands that create something. An unset variable keeps the value that was read last: commands other
/// than `up` often run without it. For uploaded files nothing is read here: the client sends the secrets.
pub fn bring(compiled: &Compiled, kept: &Secrets, context: &Context) -> Result<UploadedSecrets, Failure> {
    let mut brought = UploadedSecrets::new();
    let mut wrong = Vec::new();
    let refused = context.local_commands == LocalCommands::Denied;
    let mut sent = sent(compiled, context)?;
    for (secret, folder) in compiled.brought_secrets() {
        let name = &secret.name.value;
        let is_unsent = refused && !sent.contains_key(name);
        let value = if refused {
            sent.remove(name).unwrap_or_else(|| Err(ELSEWHERE.to_owned()))
        } else {
            read(&secret.source, folder)
        };
        let value = match (value, &secret.source, kept.get(name)) {
            (Ok(value), ..) => value,
            (Err(_), _, Some(_)) if is_unsent => continue,
            (Err(_), SecretSource::Env(_), Some(_)) => continue,
            (Err(reason), ..) => {
                wrong.push(unreadable(secret, &reason));
                continue;
            }
        };
        if let Some(form) = compiled.wanted_secrets().get(name).and_then(|shape| shape.misfit(&value)) {
            wrong.push(misfit(secret, form));
        }
        brought.insert(name.clone(), Redacted::new(value));
    }
    if wrong.is_empty() {
        Ok(brought)
    } else {
        Err(Failure::Rejected { sources: compiled.sources.clone(), diagnostics: wrong })
    }
}

/// The secrets whose source has another value than the one that was last applied.
pub(crate) fn changed(compiled: &Compiled, context: &Context) -> Result<UploadedSecrets, Failure> {
    let stored = Secrets::read(&context.pki(&compiled.spec.name.value))?;
    let changed = compiled.brought_secrets().filter_map(|(secret, _)| {
        let name = &secret.name.value;
        let value = compiled.given_secrets().get(name)?;
        (stored.get(name)? != value).then(|| (name.clone(), value.clone()))
    });
    Ok(changed.collect())
}

/// The secrets that return to a value which they had before, each with the number of values that it has had since.
pub(crate) fn returning(compiled: &Compiled, context: &Context) -> Result<BTreeMap<String, usize>, Failure> {
    let changed = changed(compiled, context)?;
    if changed.is_empty() {
        return Ok(BTreeMap::new());
    }

    let stored = Secrets::read(&context.pki(&compiled.spec.name.value))?;
    Ok(changed.iter().filter_map(|(name, value)| Some((name.clone(), stored.values_since(name, value)?))).collect())
}

/// The changed secrets that are no credentials of a provider.
pub(crate) fn changed_for_nodes(compiled: &Compiled, context: &Context) -> Result<UploadedSecrets, Failure> {
    let mut changed = changed(compiled, context)?;
    changed.retain(|name, _| !is_credential(name, &compiled.spec));
    Ok(changed)
}

/// Prepares a rollout: repairs keep using the former values until it has ended, but providers need the new ones at
/// once.
pub(crate) fn store_for_rollout(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    let pki = context.pki(&compiled.spec.name.value);
    let (credentials, others) =
        changed(compiled, context)?.into_iter().partition(|(name, _)| is_credential(name, &compiled.spec));
    Secrets::open_or_create(&pki, &BTreeMap::new(), credentials)?;
    Ok(Secrets::add_for_redaction(&pki, others)?)
}

/// Makes the changed values the current ones.
pub(crate) fn store_changed(compiled: &Compiled, context: &Context) -> Result<(), Failure> {
    Secrets::open_or_create(&context.pki(&compiled.spec.name.value), &BTreeMap::new(), changed(compiled, context)?)?;
    Ok(())
}

/// The current values of the credentials of providers in an applied file, as far as they can be read.
pub(crate) fn current_credentials(
    applied: &Compiled,
    folder: Option<&Path>,
    context: &Context,
) -> Result<UploadedSecrets, Failure> {
    let (mut sent, mut found) = (sent(applied, context)?, UploadedSecrets::new());
    let folder = folder.filter(|_| context.local_commands == LocalCommands::Allowed);
    for (secret, _) in applied.brought_secrets().filter(|(secret, _)| is_credential(&secret.name.value, &applied.spec))
    {
        let value = sent.remove(&secret.name.value).or_else(|| Some(read(&secret.source, folder?)));
        found.extend(value.and_then(Result::ok).map(|value| (secret.name.value.clone(), Redacted::new(value))));
    }
    Ok(found)
}

pub fn is_command(secret: &SecretSpec) -> bool {
    matches!(secret.source, SecretSource::Command(_))
}

pub fn is_credential(name: &str, spec: &ClusterSpec) -> bool {
    let of_groups = spec.groups.iter().flat_map(|group| group.blocks.values());
    spec.blocks.values().chain(of_groups).any(|block| mentions(block, name))
}

fn mentions(tree: &Tree, name: &str) -> bool {
    match &tree.node {
        Node::Map(entries) => entries.iter().any(|(_, value)| mentions(value, name)),
        _ => tree.as_str() == Some(name),
    }
}

fn unreadable(secret: &SecretSpec, reason: &str) -> Diagnostic {
    let name = &secret.name.value;
    let hint = match &secret.source {
        SecretSource::Env(variable) => format!("set it for this command, as in `{variable}=… muster up`"),
        SecretSource::File(_) => "relative paths start at the folder of the file that contains them".to_owned(),
        SecretSource::Command(_) => "test the command in a shell, in the folder of the cluster file".to_owned(),
    };
    let message = format!("the secret `{name}` cannot be read: {reason}");
    Diagnostic::error(codes::SECRET_UNREADABLE, message, hint).at(secret.span, "read from here")
}

fn misfit(secret: &SecretSpec, form: &str) -> Diagnostic {
    let message = format!("the recipe needs the secret `{}` as {form}, but the value is not", secret.name.value);
    let hint = "convert it with a command, as in `command:base64 -w 0 munge.key`";
    Diagnostic::error(codes::SECRET_UNREADABLE, message, hint).at(secret.span, "read from here")
}

/// Removes line breaks at the end, like `$(…)` in a shell. The error is a message that contains no part of the secret.
fn read(source: &SecretSource, folder: &Path) -> Result<String, String> {
    let text = match source {
        SecretSource::Env(name) => {
            let value = std::env::var_os(name).ok_or_else(|| format!("the variable {name} is not set"))?;
            value.into_string().map_err(|_| format!("the variable {name} is not UTF-8"))?
        }
        SecretSource::File(path) => file(&folder.join(home(path)))?,
        SecretSource::Command(line) => output(&["/bin/sh", "-c", line], Some(folder))?,
    };
    let text = text.trim_end_matches(['\n', '\r']);
    if text.is_empty() { Err("it is empty".to_owned()) } else { Ok(text.to_owned()) }
}

/// Expands `~/` to the user's home.
fn home(path: &str) -> PathBuf {
    match (path.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(rest), Some(home)) => Path::new(&home).join(rest),
        _ => PathBuf::from(path),
    }
}

fn file(path: &Path) -> Result<String, String> {
    let file = fs_err::File::open(path).map_err(|error| error.to_string())?;
    let bytes = muster_stdx::read_at_most(file, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let bytes = bytes.ok_or_else(|| format!("{} is larger than {} KiB", path.display(), FILE_BYTES_MAX >> 10))?;
    text::verbatim(&path.display(), bytes).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_read_where_the_file_says() {
        let folder = tempfile::tempdir().unwrap();
        fs_err::write(folder.path().join("key"), "a key\nof lines\n\n").unwrap();
        let read = |source: SecretSource| read(&source, folder.path());
        assert_eq!(read(SecretSource::File("key".into())), Ok("a key\nof lines".into()));
        assert_eq!(read(SecretSource::Command("head -n 1 key | tr a-z A-Z".into())), Ok("A KEY".into()));
        assert_eq!(read(SecretSource::Command("true".into())), Err("it is empty".into()));
        assert_eq!(read(SecretSource::Command("exit 2".into())), Err("it failed with exit status: 2".into()));
        let missing = SecretSource::Env("MUSTER_TEST_NOT_SET".into());
        assert_eq!(read(missing), Err("the variable MUSTER_TEST_NOT_SET is not set".into()));
        assert!(read(SecretSource::File("none".into())).unwrap_err().contains("No such file"));
    }
}
