//! Finds the texts that templates compute from secrets: those that change when the template is rendered with other secrets.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_doc::template::{Value, recording};
use muster_doc::{Node, Tree};
use muster_pki::{RecipeAuthority, SecretForm, SecretShape, ssh_public_key};
use muster_types::Redacted;
use parking_lot::Mutex;
use regex::Regex;

use crate::context::noting;
use crate::redact::{BYTES_MIN, IN_WORDS_BYTES_MIN, MARK, Redactor};

/// What ends a word in addresses and in files of settings.
const SEPARATORS: &str = "\"'=,;:@&?()[]{}<>";

/// Certificates and public SSH keys, which are made from secrets but are none.
const PUBLIC_KEYS: &str = "-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----|AAAA[BC]3NzaC1[A-Za-z0-9+/=]+";
/// Begins the text that stands for a secret whose value is not known.
const UNKNOWN_SECRET: &str = "<secret ";

/// What lies between the parts of a text that may be secret: line breaks, hidden secrets, certificates and public keys.
static PUBLIC: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&format!("\n|{MARK}|{PUBLIC_KEYS}")).expect("the expression is valid"));

/// What may differ between two renderings of a text that is no secret.
static HARMLESS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(&format!(r"{PUBLIC_KEYS}|<(certificate|public key) from the secret [^>]*>|\s"))
        .expect("the expression is valid")
});

static OTHER_SSH_KEY: LazyLock<String> = LazyLock::new(|| other_key(SecretForm::SshKey));
static OTHER_AUTHORITY: LazyLock<String> = LazyLock::new(|| other_key(SecretForm::Authority));

thread_local! {
    /// Whether the rendering on this thread gets other values in place of secrets.
    static IS_PROBE: Cell<bool> = const { Cell::new(false) };
    /// Whether it keeps the short values that nodes have published all the same.
    static KEEPS_SHORT_PUBLISHED: Cell<bool> = const { Cell::new(false) };
    /// How often the renderings on this thread have asked for secrets.
    static USES: Cell<u64> = const { Cell::new(0) };
}

/// Adds the derived texts of renderings to a redactor.
pub(crate) struct DerivedSecrets {
    pub(crate) redactor: Redactor,
    /// The inserted texts that need no further comparison.
    examined: Mutex<BTreeSet<String>>,
}

/// Templates get all secrets through this: one text, or a mapping of them.
pub(crate) fn use_secret(value: Value) -> Value {
    recording::start();
    USES.set(USES.get().wrapping_add(1));
    if !IS_PROBE.get() {
        return value;
    }
    if let Some(text) = value.as_str() {
        return Value::from(other_value(text));
    }
    let names = value.try_iter().into_iter().flatten();
    Value::from_pairs(names.map(|name| (name.to_string(), use_secret(value.get_item(&name).unwrap_or_default()))))
}

/// The same for a value that a node has published. Logs show the short ones, which are numbers and states.
pub(crate) fn use_published(value: &str) -> Value {
    if KEEPS_SHORT_PUBLISHED.get() && value.len() < BYTES_MIN {
        recording::start();
        return Value::from(value);
    }
    use_secret(Value::from(value))
}

/// Runs a rendering, and also returns whether it has asked for a secret.
pub(super) fn noting_secrets<T>(render: impl FnOnce() -> T) -> (T, bool) {
    let before = USES.get();
    let result = render();
    (result, USES.get() != before)
}

/// Runs a rendering with other values in place of all secrets. It leaves no trace in the rendering around it.
pub(super) fn with_other_secrets<T>(render: impl FnOnce() -> T) -> T {
    let was_probe = IS_PROBE.replace(true);
    let ((result, _), _) = recording::record(|| noting(render));
    IS_PROBE.set(was_probe);
    result
}

/// Whether a value depends on a secret. `other` is its rendering with other secrets, or null if that has failed.
pub(super) fn is_derived(value: &Tree, other: Option<&Tree>) -> bool {
    match &value.node {
        Node::Null => false,
        Node::Scalar(scalar) => other.and_then(Tree::as_str).is_none_or(|other| {
            other != scalar.text && HARMLESS.replace_all(other, "") != HARMLESS.replace_all(&scalar.text, "")
        }),
        Node::Seq(items) => {
            let others = other.and_then(Tree::as_seq).unwrap_or_default();
            items.iter().enumerate().any(|(position, item)| is_derived(item, others.get(position)))
        }
        Node::Map(entries) => {
            entries.iter().any(|(key, value)| is_derived(value, other.and_then(|other| other.get(&key.text))))
        }
    }
}

impl DerivedSecrets {
    pub(crate) fn new(redactor: Redactor) -> Self {
        Self { redactor, examined: Mutex::default() }
    }

    /// For a value that the compiler itself has derived.
    pub(super) fn hide(&self, value: &Redacted<String>) {
        if self.examined.lock().insert(value.expose().clone()) {
            self.redactor.add_derived(vec![value.clone()]);
        }
    }

    /// Compares the texts that a rendering has `inserted` with those of `render_again`. If that fails with the other
    /// secrets, it inserts less, and so more counts as derived; `is_public` limits this.
    pub(super) fn examine(
        &self,
        mut inserted: BTreeSet<String>,
        is_public: impl Fn(&str) -> bool,
        render_again: impl FnOnce(),
    ) {
        inserted.retain(|text| self.examined.lock().insert(text.clone()));
        let mut suspects = BTreeSet::new();
        for text in inserted.iter().map(|text| self.redactor.cleaned(text)) {
            let decoded = decoded(&text).map(|text| self.redactor.cleaned(&text));
            suspects.extend(decoded.iter().chain([&text]).flat_map(|text| parts(text)).map(str::to_owned));
        }
        suspects.retain(|part| part.parse::<IpAddr>().is_err() && !is_public(part));
        if suspects.is_empty() {
            return;
        }

        IS_PROBE.set(true);
        KEEPS_SHORT_PUBLISHED.set(true);
        let ((), mut others) = recording::record(render_again);
        KEEPS_SHORT_PUBLISHED.set(false);
        IS_PROBE.set(false);
        others.extend(others.iter().filter_map(|text| decoded(text)).collect::<Vec<_>>());
        suspects.retain(|part| !others.iter().any(|other| other.contains(part.as_str())));
        self.redactor.add_derived(suspects.into_iter().map(Redacted::new).collect());
    }
}

impl fmt::Debug for DerivedSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DerivedSecrets").finish_non_exhaustive()
    }
}

/// The lines of a text, and their words, since a program may print only the password of an address.
fn parts(text: &str) -> Vec<&str> {
    let is_separator = |letter: char| letter.is_whitespace() || SEPARATORS.contains(letter);
    // The names of settings in a secret that is a whole document occur elsewhere too.
    let is_name = |word: &str| word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_' | b'-'));
    let mut parts = Vec::new();
    for line in PUBLIC.split(text).map(str::trim).filter(|line| !line.starts_with("-----")) {
        parts.push(line);
        parts.extend(line.split(is_separator).filter(|word| word.len() >= IN_WORDS_BYTES_MIN && !is_name(word)));
    }
    parts.retain(|part| part.len() >= BYTES_MIN || part.contains(char::is_alphanumeric));
    parts
}

/// Nodes decode files and scripts that are sent as base64.
fn decoded(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

/// A value that differs in all letters and digits, but has the same format, so that filters still accept it.
fn other_value(secret: &str) -> String {
    if let Some(name) = secret.strip_prefix(UNKNOWN_SECRET) {
        return format!("{UNKNOWN_SECRET}{}", other_value(name));
    }
    if ssh_public_key(secret).is_some() {
        return OTHER_SSH_KEY.clone();
    }
    if RecipeAuthority::parse(secret).is_some() {
        return OTHER_AUTHORITY.clone();
    }

    let next = |letter: char| match letter {
        '9' => '0',
        'f' => 'a',
        'F' => 'A',
        'z' => 'g',
        'Z' => 'G',
        _ if letter.is_alphanumeric() => char::from_u32(u32::from(letter) + 1).unwrap_or('x'),
        _ => letter,
    };
    let other: String = secret.chars().map(next).collect();
    if other == secret { other + "x" } else { other }
}

/// It is random, so that it also differs from the placeholder of a key that does not exist yet.
fn other_key(form: SecretForm) -> String {
    SecretShape { bytes: 32, form }.generate().map(|key| key.expose().clone()).unwrap_or_default()
}
