//! Stores the current version once more as single files, which one request reads.

use std::collections::BTreeMap;

use muster_app::error::Failure;
use muster_engine::compile::files::Scan;
use muster_engine::compile::{KeptDefaults, Retained};
use muster_store::{Documents, Reading, Revision, StoredDocument, Write};
use serde::{Deserialize, Serialize};

use crate::versions::bundle::{Bundle, Content};

const PREFIX: &str = "made-from";
/// The document that contains the path of the cluster file.
const MAIN: &str = "main";
const LABEL: &str = "version";
const FILES: &str = "files/";

pub(crate) struct Current {
    pub(crate) number: u64,
    pub(crate) bundle: Bundle,
}

#[derive(Serialize, Deserialize)]
struct Label {
    number: u64,
    reading: Reading,
    #[serde(flatten)]
    retained: Retained,
    kept_defaults: Option<KeptDefaults>,
    #[serde(default)]
    has_private_files: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    copies: BTreeMap<String, Scan>,
}

/// The path of the cluster file, and all files by their paths.
type Files = (String, BTreeMap<String, Content>);

/// `documents` are those of the cluster.
pub(crate) fn read(documents: &Documents) -> Result<Option<Current>, Failure> {
    let documents = documents.at(PREFIX);
    let all = documents.list()?;
    let Some(label) = all.iter().find(|found| found.name == LABEL) else { return Ok(None) };
    let Label { number, reading, retained, kept_defaults, has_private_files, copies } = documents.parse(label)?;

    let Some((main, files)) = files_among(all) else { return Ok(None) };
    Ok(Some(Current {
        number,
        bundle: Bundle { main, files, copies, reading, retained, kept_defaults, has_private_files },
    }))
}

/// The same without the label.
pub(crate) fn files(documents: &Documents) -> Result<Option<Files>, Failure> {
    Ok(files_among(documents.at(PREFIX).list()?))
}

fn files_among(all: Vec<StoredDocument>) -> Option<Files> {
    let main = String::from_utf8_lossy(&all.iter().find(|found| found.name == MAIN)?.content).into_owned();
    let files = all.into_iter().filter_map(|it| Some((it.name.strip_prefix(FILES)?.to_owned(), Content(it.content))));
    Some((main, files.collect()))
}

pub(crate) fn has_label(documents: &Documents) -> Result<bool, Failure> {
    Ok(documents.at(PREFIX).contains(LABEL)?)
}

pub(crate) fn revision(documents: &Documents) -> Option<Revision> {
    Some(documents.at(PREFIX).get(MAIN).ok()??.revision)
}

/// The steps that replace it, among the documents of the cluster.
pub(crate) fn writes(number: u64, bundle: &Bundle) -> Result<Vec<Write>, Failure> {
    let label = Label {
        number,
        reading: bundle.reading.clone(),
        retained: bundle.retained.clone(),
        kept_defaults: bundle.kept_defaults.clone(),
        has_private_files: bundle.has_private_files,
        copies: bundle.copies.clone(),
    };
    let mut writes = vec![
        Write::Trim { prefix: format!("{PREFIX}/"), keep: 0 },
        Write::put(format!("{PREFIX}/{MAIN}"), bundle.main.clone()),
        Write::json(format!("{PREFIX}/{LABEL}"), &label)?,
    ];
    for (path, content) in &bundle.files {
        writes.push(Write::put(format!("{PREFIX}/{FILES}{path}"), content.0.clone()));
    }
    Ok(writes)
}
