//! Secrets shared by a cluster's software, such as a key for all nodes: generated once, and stored with the cluster's CA.

use std::collections::BTreeMap;

use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_store::{Documents, StoredDocument, Write};
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::PkiError;
use crate::secret_keys::{self, RecipeAuthority, ssh_public_key};

const NAME: &str = "secrets.json";
const VERSION: u32 = 1;
/// The number of replaced values that are kept of each secret.
const PREVIOUS_MAX: usize = 16;
/// The number of derived values that are kept in all. Each node may have a few of its own.
const DERIVED_MAX: usize = 4096;

const LETTERS: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
/// Random bytes from this value on are discarded, so that all characters are equally likely.
const EVEN: u8 = 62 * 4;

/// The format of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretForm {
    Base64,
    Hex,
    /// As many letters and digits as needed for this amount of randomness.
    Text,
    /// A private key in the format of OpenSSH.
    SshKey,
    /// The key and the certificate of a certificate authority, in PEM.
    Authority,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecretShape {
    /// Bytes of randomness.
    pub bytes: usize,
    pub form: SecretForm,
}

impl SecretShape {
    /// A value of the same format that is not secret, for checking a file without generating anything.
    pub fn placeholder(self) -> String {
        match self.form {
            SecretForm::Base64 => STANDARD.encode(vec![0; self.bytes]),
            SecretForm::Hex => hex::encode(vec![0; self.bytes]),
            SecretForm::Text => "x".repeat(self.letters()),
            SecretForm::SshKey => secret_keys::ssh_key(&[0; 32]).unwrap_or_default(),
            SecretForm::Authority => secret_keys::authority(&[0; 32]).unwrap_or_default(),
        }
    }

    /// The required format, if the text does not match it.
    pub fn misfit(self, text: &str) -> Option<&'static str> {
        match self.form {
            SecretForm::Base64 => STANDARD.decode(text).is_err().then_some("base64"),
            SecretForm::Hex => text.bytes().any(|byte| !byte.is_ascii_hexdigit()).then_some("hexadecimal digits"),
            SecretForm::Text => text.contains(char::is_control).then_some("one line of text"),
            SecretForm::SshKey => {
                ssh_public_key(text).is_none().then_some("an OpenSSH private key without a passphrase")
            }
            SecretForm::Authority => {
                RecipeAuthority::parse(text).is_none().then_some("an Ed25519 key and its CA certificate in PEM")
            }
        }
    }

    /// One of 62 characters contains 5.954 bits.
    fn letters(self) -> usize {
        (self.bytes * 8_000).div_ceil(5_954)
    }

    pub fn generate(self) -> Result<Redacted<String>, PkiError> {
        let random = |count: usize| {
            let mut bytes = vec![0; count];
            rand::fill(&mut bytes).map_err(|_| PkiError::Random)?;
            Ok::<_, PkiError>(bytes)
        };
        let text = match self.form {
            SecretForm::Base64 => STANDARD.encode(random(self.bytes)?),
            SecretForm::Hex => hex::encode(random(self.bytes)?),
            SecretForm::SshKey => secret_keys::ssh_key(&random(32)?).ok_or(PkiError::Random)?,
            SecretForm::Authority => secret_keys::authority(&random(32)?)?,
            SecretForm::Text => {
                let mut text = String::with_capacity(self.letters());
                while text.len() < self.letters() {
                    let even = random(self.letters())?.into_iter().filter(|byte| *byte < EVEN);
                    let letters = even.map(|byte| char::from(LETTERS[usize::from(byte) % LETTERS.len()]));
                    text.extend(letters.take(self.letters() - text.len()));
                }
                text
            }
        };
        Ok(Redacted::new(text))
    }
}

/// The secrets of a cluster, by recipe and name: `slurm/munge_key`.
#[derive(Debug, Clone, Default)]
pub struct Secrets {
    current: BTreeMap<String, Redacted<String>>,
    /// Replaced values, the newest first. Programs and logs on the nodes may still have them.
    previous: BTreeMap<String, Vec<Redacted<String>>>,
    /// The values of rollouts that have not been completed, the newest first.
    unapplied: BTreeMap<String, Vec<Redacted<String>>>,
    /// What templates have computed from secrets, the newest first.
    derived: Vec<Redacted<String>>,
}

/// The content of the document.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    secrets: BTreeMap<String, Redacted<String>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    previous: BTreeMap<String, Vec<Redacted<String>>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unapplied: BTreeMap<String, Vec<Redacted<String>>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    derived: Vec<Redacted<String>>,
}

impl Secrets {
    /// Reads the existing secrets.
    pub fn read(documents: &Documents) -> Result<Self, PkiError> {
        Self::parse(documents, documents.get(NAME)?)
    }

    fn parse(documents: &Documents, found: Option<StoredDocument>) -> Result<Self, PkiError> {
        let Some(found) = found else { return Ok(Self::default()) };
        // The parser's own message may quote the content.
        let damaged = |detail: String| PkiError::SecretsFile { path: documents.full_name(NAME), detail };
        let stored: Stored = serde_json::from_slice(&found.content)
            .map_err(|error| damaged(format!("line {} is invalid", error.line())))?;
        if stored.version != VERSION {
            return Err(damaged(format!("it has version {}, but only {VERSION} is supported", stored.version)));
        }
        let Stored { secrets: current, previous, unapplied, derived, .. } = stored;
        Ok(Self { current, previous, unapplied, derived })
    }

    fn into_write(self) -> Result<Write, PkiError> {
        let Self { current: secrets, previous, unapplied, derived } = self;
        Ok(Write::json(NAME, &Stored { version: VERSION, secrets, previous, unapplied, derived })?)
    }

    /// Returns the existing secrets, after replacing those given by the user and generating missing ones.
    /// Concurrent callers get the same generated values.
    pub fn open_or_create(
        documents: &Documents,
        wanted: &BTreeMap<String, SecretShape>,
        brought: BTreeMap<String, Redacted<String>>,
    ) -> Result<Self, PkiError> {
        documents.update(NAME, move |found| {
            let before = Self::parse(documents, found)?;
            let mut secrets = before.clone();
            secrets.extend(brought.clone());
            for (name, shape) in wanted {
                if !secrets.current.contains_key(name) {
                    secrets.current.insert(name.clone(), shape.generate()?);
                }
            }
            let writes =
                if secrets.current == before.current { Vec::new() } else { vec![secrets.clone().into_write()?] };
            Ok((writes, secrets))
        })
    }

    /// Stores values that nodes may have, without making them the current ones.
    pub fn add_for_redaction(
        documents: &Documents,
        values: BTreeMap<String, Redacted<String>>,
    ) -> Result<(), PkiError> {
        if values.is_empty() {
            return Ok(());
        }
        documents.update(NAME, move |found| {
            let mut secrets = Self::parse(documents, found)?;
            for (name, value) in values.clone() {
                put_first(secrets.unapplied.entry(name).or_default(), value, PREVIOUS_MAX);
            }
            Ok((vec![secrets.into_write()?], ()))
        })
    }

    /// Stores values that templates have computed from secrets, so that later commands hide them too.
    pub fn add_derived(documents: &Documents, values: &[Redacted<String>]) -> Result<(), PkiError> {
        documents.update(NAME, |found| {
            let mut secrets = Self::parse(documents, found)?;
            for value in values {
                put_first(&mut secrets.derived, value.clone(), DERIVED_MAX);
            }
            Ok((vec![secrets.into_write()?], ()))
        })
    }

    /// How many values a secret has had since it had this one. `None` if it is not a former value.
    pub fn values_since(&self, name: &str, value: &Redacted<String>) -> Option<usize> {
        Some(self.previous.get(name)?.iter().position(|known| known == value)? + 1)
    }

    /// The values that a secret had before, or in a rollout that has failed; the newest first.
    pub fn former_values(&self, name: &str) -> impl Iterator<Item = &Redacted<String>> {
        self.unapplied.get(name).into_iter().chain(self.previous.get(name)).flatten()
    }

    pub fn get(&self, name: &str) -> Option<&Redacted<String>> {
        self.current.get(name)
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.current.keys()
    }

    /// The values that must not appear in output: all that nodes may have, and those that derive from them.
    pub fn values(&self) -> impl Iterator<Item = &Redacted<String>> {
        let others = self.previous.values().chain(self.unapplied.values()).flatten();
        self.current.values().chain(others).chain(&self.derived)
    }
}

fn put_first(values: &mut Vec<Redacted<String>>, value: Redacted<String>, values_max: usize) {
    values.retain(|known| *known != value);
    values.insert(0, value);
    values.truncate(values_max);
}

impl Extend<(String, Redacted<String>)> for Secrets {
    fn extend<T: IntoIterator<Item = (String, Redacted<String>)>>(&mut self, secrets: T) {
        for (name, value) in secrets {
            if let Some(unapplied) = self.unapplied.get_mut(&name) {
                unapplied.retain(|known| *known != value);
            }
            if let Some(old) = self.current.insert(name.clone(), value.clone()).filter(|old| *old != value) {
                let previous = self.previous.entry(name).or_default();
                // One entry for each change, so that its position says how long ago it was.
                previous.insert(0, old);
                previous.truncate(PREVIOUS_MAX);
            }
        }
    }
}

impl FromIterator<(String, Redacted<String>)> for Secrets {
    fn from_iter<T: IntoIterator<Item = (String, Redacted<String>)>>(secrets: T) -> Self {
        Self { current: secrets.into_iter().collect(), ..Self::default() }
    }
}
