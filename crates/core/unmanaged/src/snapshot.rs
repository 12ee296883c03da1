//! Describes the packages, files, accounts and units of a node at one moment. Nodes store these types.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// What can differ between nodes. Reports list the kinds in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "UnmanagedKind")]
pub enum Kind {
    Account,
    Group,
    Membership,
    Key,
    Sudo,
    Cron,
    Unit,
    Hold,
    Package,
    File,
}

/// A property of a package, file, account or unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "UnmanagedAspect")]
pub enum Aspect {
    Type,
    Content,
    Target,
    Mode,
    Owner,
    Version,
    Id,
    PrimaryGroup,
    Home,
    Shell,
    Comment,
    Password,
    PasswordHash,
    Ageing,
    Expiry,
    Options,
    WantedBy,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    pub exact: String,
    /// The same without what belongs to one installation, such as its host name or the ids of its system accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub portable: Option<String>,
    /// Whether each node may well have its own, as of a private key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_individual: bool,
}

/// The state of one package, file, account or unit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub aspects: Vec<(Aspect, Value)>,
    /// Helps people to recognise it, and is not compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The package that has installed the file with this very content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub package: Option<String>,
    /// Its path without the node's own name, if the path has that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub portable_name: Option<String>,
    /// Whether it exists for the sake of other subjects, as a folder does for its files. Its absence is then no finding.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_container: bool,
    /// Whether it was changed between the end of a run and the snapshot of that run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
}

/// Values by the kind and the name of their subjects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subjects<T>(BTreeMap<Kind, BTreeMap<String, T>>);

/// A part of a node that could not be read. Its subjects are unknown, not absent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub kinds: Vec<Kind>,
    /// A path with all below it, or the account of keys; empty for all subjects of these kinds.
    pub within: String,
    pub reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub entries: Subjects<Entry>,
    pub gaps: Vec<Gap>,
}

/// Readers can test guesses against it, so it must never be shown.
pub fn digest(content: &[u8]) -> String {
    hex::encode(&Sha256::digest(content)[..16])
}

impl Kind {
    /// The kinds whose names are paths.
    pub const OF_PATHS: [Self; 3] = [Self::Sudo, Self::Cron, Self::File];
    pub const OF_ACCOUNTS: [Self; 3] = [Self::Account, Self::Group, Self::Membership];
    pub const OF_PACKAGES: [Self; 2] = [Self::Hold, Self::Package];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Account => "account",
            Self::Group => "group",
            Self::Membership => "membership",
            Self::Key => "key",
            Self::Sudo => "sudo",
            Self::Cron => "cron",
            Self::Unit => "unit",
            Self::Hold => "hold",
            Self::Package => "package",
            Self::File => "file",
        }
    }
}

impl Value {
    pub fn new(exact: impl Into<String>) -> Self {
        Self { exact: exact.into(), portable: None, is_individual: false }
    }

    pub(crate) fn portable(&self) -> &str {
        self.portable.as_deref().unwrap_or(&self.exact)
    }
}

impl Entry {
    pub fn with(mut self, aspect: Aspect, exact: impl Into<String>) -> Self {
        self.aspects.push((aspect, Value::new(exact)));
        self
    }

    pub fn value(&self, aspect: Aspect) -> Option<&Value> {
        self.aspects.iter().find(|(own, _)| *own == aspect).map(|(_, value)| value)
    }

    pub(crate) fn exact(&self, aspect: Aspect) -> Option<&str> {
        self.value(aspect).map(|value| value.exact.as_str())
    }

    /// The aspects in which it differs from an earlier state on the same node.
    pub(crate) fn changed_aspects(&self, former: &Self) -> Vec<Aspect> {
        let mut aspects: Vec<Aspect> = self.aspects.iter().chain(&former.aspects).map(|(aspect, _)| *aspect).collect();
        aspects.sort();
        aspects.dedup();
        aspects.retain(|aspect| former.is_late || self.exact(*aspect) != former.exact(*aspect));
        aspects
    }
}

impl<T> Default for Subjects<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Subjects<T> {
    pub fn get(&self, kind: Kind, name: &str) -> Option<&T> {
        self.0.get(&kind)?.get(name)
    }

    pub fn insert(&mut self, kind: Kind, name: impl Into<String>, value: T) {
        self.0.entry(kind).or_default().insert(name.into(), value);
    }

    pub fn get_or_default(&mut self, kind: Kind, name: &str) -> &mut T
    where
        T: Default,
    {
        self.0.entry(kind).or_default().entry(name.to_owned()).or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Kind, &str, &T)> {
        self.0.iter().flat_map(|(kind, named)| named.iter().map(|(name, value)| (*kind, name.as_str(), value)))
    }

    pub fn retain(&mut self, mut is_kept: impl FnMut(Kind, &str, &T) -> bool) {
        for (kind, named) in &mut self.0 {
            named.retain(|name, value| is_kept(*kind, name, value));
        }
    }
}

impl Snapshot {
    pub fn add_gap(&mut self, kinds: &[Kind], within: &str, reason: String) {
        self.gaps.push(Gap { kinds: kinds.to_vec(), within: within.to_owned(), reason });
    }

    pub(crate) fn knows(&self, kind: Kind, name: &str) -> bool {
        let covers = |gap: &Gap| {
            let rest = name.strip_prefix(&gap.within);
            gap.within.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ' ']))
        };
        !self.gaps.iter().any(|gap| gap.kinds.contains(&kind) && covers(gap))
    }

    pub(crate) fn version_of(&self, package: &str) -> Option<&str> {
        self.entries.get(Kind::Package, package)?.exact(Aspect::Version)
    }
}
