//! Parses a cloud-config and turns it into a list of steps.

use std::collections::BTreeMap;

use muster_doc::{Diagnostic, SourceMap, Tree, codes};
use sha2::{Digest as _, Sha256};

use crate::draft::Draft;
use crate::fields::{Fields, present};
use crate::kinds::earlier::Earlier;
use crate::{Followed, Purpose, Step, StepId, StepKind, keys, migrations, read};

/// Maximum number of steps in a document.
pub const STEPS_MAX: usize = 50_000;

/// The steps of a cloud-config, in execution order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CloudConfig {
    pub steps: Vec<Step>,
    /// Whether the node undoes what the previous document had and this one lacks.
    pub prunes: bool,
    /// Whether edited commands run on the machine that has run the former ones. No text says so; its reader sets it.
    pub edits_in_place: bool,
    /// Unknown keys and keys without effect; spans point into the parsed text.
    pub warnings: Vec<Diagnostic>,
}

impl CloudConfig {
    /// Searches all steps, so a caller with many ids makes a map instead.
    pub fn step(&self, id: &str) -> Option<&Step> {
        self.steps.iter().find(|step| step.id.as_str() == id)
    }
}

/// The hash by which owners and nodes know a document: the SHA-256 of its text. A migration does not change it.
pub fn document_hash(text: &str) -> String {
    migrations::original_hash(text).map_or_else(|| hex::encode(Sha256::digest(text)), str::to_owned)
}

/// Reads a cloud-config. An empty one has no steps. Spans of diagnostics point into `text`, as source 0.
pub fn parse_document(text: &str) -> Result<CloudConfig, Vec<Diagnostic>> {
    if text.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#')) {
        return Ok(CloudConfig::default());
    }
    let mut sources = SourceMap::default();
    let (tree, mut found) = muster_doc::parse(&mut sources, "cloud-config", text);
    let Some(tree) = tree.filter(|_| !found.iter().any(Diagnostic::is_error)) else { return Err(found) };
    let mut document =
        read_document(&tree).map_err(|errors| found.iter().cloned().chain(errors).collect::<Vec<_>>())?;
    found.append(&mut document.warnings);
    document.warnings = found;
    Ok(document)
}

/// Reads a cloud-config that is already parsed; spans of diagnostics are those of the tree.
pub fn read_document(tree: &Tree) -> Result<CloudConfig, Vec<Diagnostic>> {
    let mut fields = Fields::default();
    let mut drafts = Vec::new();
    if let Some(entries) = fields.mapping(tree, "a cloud-config") {
        keys::check(&mut fields, entries);
        drafts = read::steps(&mut fields, tree);
    }
    let prunes = present(tree, "muster").is_some_and(|own| fields.flag(own, "prune", false));
    if drafts.len() > STEPS_MAX {
        refuse_too_many(&mut fields, tree, &drafts);
    }
    let mut found = fields.into_diagnostics();
    found.sort_by_key(|finding| finding.span.map(|span| (span.source, span.start)));
    let (errors, warnings): (Vec<_>, Vec<_>) = found.into_iter().partition(Diagnostic::is_error);
    if !errors.is_empty() {
        return Err(errors.into_iter().chain(warnings).collect());
    }
    Ok(CloudConfig { steps: finish(drafts), prunes, edits_in_place: false, warnings })
}

/// Names what most of the steps are for.
fn refuse_too_many(fields: &mut Fields, tree: &Tree, drafts: &[Draft]) {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for draft in drafts {
        let is_credential = matches!(draft.kind, StepKind::Password(_) | StepKind::AuthorizedKeys(_));
        let kind = match if is_credential { Purpose::Account } else { draft.kind.declared().purpose() } {
            Purpose::Account => ("users, their passwords and groups", "keep so many users in a directory such as LDAP"),
            Purpose::File | Purpose::Folder => {
                ("files and folders", "copy many files as one tree, with a folder as its `source`")
            }
            Purpose::BootCommand | Purpose::Command => ("commands", "combine the commands into one script"),
            Purpose::Mount => ("mounts", "mount a folder above them, or use an automounter"),
            Purpose::Packages | Purpose::Software => ("software", "put the software into an image or an archive"),
            Purpose::Service | Purpose::Setting | Purpose::End => {
                ("units, reloads, `ensure` and settings", "let one entry do the work of several")
            }
        };
        *counts.entry(kind).or_default() += 1;
    }
    let Some(((what, hint), count)) = counts.into_iter().max_by_key(|(_, count)| *count) else { return };
    let all = drafts.len();
    let message = format!("this configuration has {all} steps, {count} of them for {what}; the limit is {STEPS_MAX}");
    fields.error(codes::YAML_TOO_LARGE, tree.span, message, hint);
}

/// Reads one entry of `muster.steps` by itself. `None` if it has a mistake.
pub fn read_step(entry: &Tree) -> Option<Step> {
    let mut fields = Fields::default();
    let draft = read::list::entry(&mut fields, entry)?;
    let is_valid = !fields.into_diagnostics().iter().any(Diagnostic::is_error);
    finish(vec![draft]).pop().filter(|_| is_valid)
}

fn finish(mut drafts: Vec<Draft>) -> Vec<Step> {
    mark_followed(&mut drafts);
    let settings = read::Settings::among(&drafts);
    let mut taken = BTreeMap::new();
    let mut earlier = Earlier::default();
    for Draft { name, mut kind, class, undo, .. } in drafts {
        kind.link(&earlier);
        let hash = kind.declared().hash();
        let id = StepId(unique(name, &mut taken));
        earlier.push(Step { id, hash, kind, class, undo });
    }
    settings.move_behind_packages(earlier.into_steps())
}

/// The second `write_files[/etc/motd]` becomes `write_files[/etc/motd]#2`. `taken` counts how often each id was wanted.
fn unique(name: String, taken: &mut BTreeMap<String, usize>) -> String {
    let count = taken.entry(name.clone()).or_default();
    *count += 1;
    match *count {
        1 => name,
        count => unique(format!("{name}#{count}"), taken),
    }
}

fn mark_followed(drafts: &mut [Draft]) {
    let mut later: BTreeMap<String, Followed> = BTreeMap::new();
    for draft in drafts.iter_mut().rev() {
        let StepKind::File(file) = &mut draft.kind else { continue };
        file.followed = later.get(&file.path).copied().unwrap_or(Followed::No);
        let seen = match (file.append, file.followed) {
            (true, Followed::No | Followed::ByAppend) => Followed::ByAppend,
            (true, Followed::ByWrite) | (false, _) => Followed::ByWrite,
        };
        later.insert(file.path.clone(), seen);
    }
}
