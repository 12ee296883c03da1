//! Describes one difference between nodes, for programs and for people.

use muster_types::{GroupName, NodeName, fold};
use schemars::JsonSchema;
use serde::Serialize;

use crate::snapshot::{Aspect, Entry, Kind};

const VARIANTS_SHOWN_MAX: usize = 4;
const DIGEST_DIGITS: usize = 8;

/// A package, file, account or unit that differs within a group, or has changed since the last `up` that changed its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "UnmanagedFinding")]
pub struct Finding {
    pub group: GroupName,
    pub kind: Kind,
    /// A path for `file`, `sudo` and `cron`; `USER in GROUP` for a membership; the account and the fingerprint for a key.
    pub name: String,
    /// The nodes that have changed or are in the minority; all nodes if there is no majority.
    pub nodes: Vec<NodeName>,
    /// The properties that differ. It is empty if only some nodes have the thing, or had it.
    pub aspects: Vec<Aspect>,
    /// The nodes by their states, beginning with those in `nodes`.
    pub variants: Vec<Variant>,
    /// Whether the cluster file has an entry for it, although that does not explain the difference.
    pub is_declared: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "UnmanagedVariant")]
pub struct Variant {
    pub nodes: Vec<NodeName>,
    /// Text for people. Its digests are keyed with a secret of the cluster.
    pub state: String,
    /// The state at the last `up` that changed these nodes, if it was another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
}

/// Puts the states of one subject into words.
pub(crate) struct Wording<'a> {
    pub(crate) kind: Kind,
    pub(crate) name: &'a str,
    /// Empty for all.
    pub(crate) aspects: &'a [Aspect],
    pub(crate) private_digest: &'a dyn Fn(&[u8]) -> String,
}

impl Finding {
    pub(crate) fn has_changed(&self) -> bool {
        self.variants.iter().any(|variant| variant.before.is_some())
    }

    /// The variants, without the nodes of the first one if these are the finding's own.
    pub(crate) fn difference(&self) -> String {
        let describe = |variant: &Variant| {
            let nodes = if variant.nodes == self.nodes { String::new() } else { format!("{}: ", fold(&variant.nodes)) };
            let before = variant.before.as_ref().map(|before| format!(" (at the last `up`: {before})"));
            format!("{nodes}{}{}", variant.state, before.unwrap_or_default())
        };
        let mut parts: Vec<String> = self.variants.iter().take(VARIANTS_SHOWN_MAX).map(describe).collect();
        let hidden = self.variants.len() - parts.len();
        parts.extend((hidden > 0).then(|| format!("{hidden} more in `--json`")));
        parts.extend(self.is_declared.then(|| "the cluster file has an entry for it".to_owned()));
        parts.join("; ")
    }
}

impl Wording<'_> {
    pub(crate) fn state(&self, entry: Option<&Entry>) -> String {
        let Some(entry) = entry else {
            return match self.kind {
                Kind::Unit => "not enabled",
                Kind::Hold => "not held",
                Kind::Package => "not installed",
                Kind::Account | Kind::Group | Kind::Membership | Kind::Key | Kind::Sudo | Kind::Cron | Kind::File => {
                    "absent"
                }
            }
            .to_owned();
        };
        if entry.is_late {
            return "another state".to_owned();
        }

        let own: Vec<Aspect> = entry.aspects.iter().map(|(aspect, _)| *aspect).collect();
        let shown = if self.aspects.is_empty() { own.as_slice() } else { self.aspects };
        let mut parts: Vec<String> = shown.iter().map(|aspect| self.aspect(entry, *aspect)).collect();
        if self.aspects.is_empty() && self.kind != Kind::Unit {
            let word = match self.kind {
                Kind::Hold => "held",
                Kind::Package => "installed",
                _ => "present",
            };
            parts.insert(0, word.to_owned());
        }
        parts.extend(entry.note.clone());
        parts.join(", ")
    }

    fn aspect(&self, entry: &Entry, aspect: Aspect) -> String {
        let label = label(aspect);
        let Some(value) = entry.exact(aspect) else { return format!("no {label}") };
        match aspect {
            Aspect::Type => value.to_owned(),
            Aspect::Content if entry.package.is_some() => "content of its package".to_owned(),
            Aspect::Content | Aspect::PasswordHash | Aspect::Options => {
                // With the name, a reader cannot even tell that two files or accounts have the same secret.
                let keyed = (self.private_digest)(format!("unmanaged\0{}\0{value}", self.name).as_bytes());
                format!("{label} {keyed:.DIGEST_DIGITS$}")
            }
            _ => format!("{label} {value}"),
        }
    }
}

pub(crate) fn label(aspect: Aspect) -> &'static str {
    match aspect {
        Aspect::Type => "type",
        Aspect::Content => "content",
        Aspect::Target => "target",
        Aspect::Mode => "mode",
        Aspect::Owner => "owner",
        Aspect::Version => "version",
        Aspect::Id => "id",
        Aspect::PrimaryGroup => "group",
        Aspect::Home => "home",
        Aspect::Shell => "shell",
        Aspect::Comment => "comment",
        Aspect::Password => "password",
        Aspect::PasswordHash => "password hash",
        Aspect::Ageing => "password ageing",
        Aspect::Expiry => "expiry",
        Aspect::Options => "options",
        Aspect::WantedBy => "enabled for",
    }
}
