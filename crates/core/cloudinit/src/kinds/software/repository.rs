//! Declares a repository of apt, its signing key, and the packages that come from it.

use std::time::Duration;

use super::packages::{Package, Packages};
use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::file::FileStep;
use crate::kinds::{Declared, Execution, ListEntry, Listed, Output, Position, Purpose, Watcher};
use crate::step::{Class, Step, StepHash};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repository {
    pub name: String,
    /// What follows `deb` in a `sources.list`.
    pub source: String,
    pub key: SigningKey,
    /// The arguments of `apt-get install`, separated by white space.
    pub packages: String,
    /// Whether it comes before the packages, as those of groups do.
    pub is_first: bool,
    pub timeout: Option<Duration>,
}

/// A public key in ASCII armour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SigningKey {
    Url(String),
    Text(String),
}

impl Repository {
    pub fn key_path(&self) -> String {
        format!("/etc/apt/keyrings/{}.asc", self.name)
    }

    /// The options in brackets at the start of a source, each after a space, and the rest. apt takes one pair of brackets.
    pub(crate) fn split_options(source: &str) -> (String, &str) {
        let Some((options, rest)) = source.trim_start().strip_prefix('[').and_then(|it| it.split_once(']')) else {
            return (String::new(), source);
        };
        let kept = options.split_whitespace().filter(|option| !option.starts_with("signed-by="));
        (kept.flat_map(|option| [" ", option]).collect(), rest.trim_start())
    }

    pub fn list_file(&self) -> FileStep {
        let (options, rest) = Self::split_options(self.source.trim_end_matches('\n'));
        let line = format!("deb [signed-by={}{options}] {rest}\n", self.key_path());
        FileStep::plain(format!("/etc/apt/sources.list.d/{}.list", self.name), line)
    }

    /// Leaves out patterns, which only apt can expand.
    pub fn named_packages(&self) -> Packages {
        let all = self.packages.split_whitespace().map(|word| match word.split_once('=') {
            Some((name, version)) => Package { name: name.to_owned(), version: Some(version.to_owned()) },
            None => Package { name: word.to_owned(), version: None },
        });
        let is_named = |package: &Package| !package.name.contains(['*', '?', '^', '$']) && !package.name.ends_with('-');
        Packages::new(all.filter(is_named).collect())
    }
}

impl Declared for Repository {
    fn hash(&self) -> StepHash {
        let (SigningKey::Url(key) | SigningKey::Text(key)) = &self.key;
        Fingerprint::new("repository")
            .text("name", &self.name)
            .text("source", &self.source)
            .text("key", key)
            .text("packages", &self.packages)
            .finish()
    }

    fn items(&self, step: &Step) -> Items {
        let files = [self.key_path(), self.list_file().path].map(|path| (Item::File(path), None));
        files.into_iter().chain(self.named_packages().items(step)).collect()
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Software
    }

    fn execution(&self) -> Execution {
        Execution::PackageManager(self.timeout)
    }
}

impl Listed for Repository {
    const KEYS: &[&str] = &["source", "key", "key_url", "packages", "first", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let key = match fields.optional_text(entry.tree, "key_url") {
            Some(url) => SigningKey::Url(url),
            None => SigningKey::Text(fields.lines(entry.tree, "key")),
        };
        Some(Self {
            name: entry.word(fields)?,
            source: fields.lines(entry.tree, "source"),
            key,
            packages: fields.lines(entry.tree, "packages"),
            is_first: fields.flag(entry.tree, "first", false),
            timeout: entry.timeout,
        })
    }

    fn position(&self) -> Position {
        if self.is_first { Position::BeforePackages } else { Position::InList }
    }

    fn output(&self) -> Option<Output<'_>> {
        None
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, _: &Earlier) {}

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}
