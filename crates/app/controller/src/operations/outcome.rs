//! Turns the end of a command into the result and the error of its operation.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use muster_app::document::Document;
use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus};
use muster_client::operation::{Mistake, OperationError};
use muster_client::request::File;

/// The field of a result with the files that a copy has fetched.
pub(super) const FILES: &str = "files";
const FILES_BYTES_MAX: u64 = 32 << 20;
const EXCERPT_COLUMNS: usize = 100;

/// A field of results.
pub(super) struct ResultField {
    pub(super) field: &'static str,
    /// Its name in the description of the API.
    pub(super) type_name: &'static str,
    /// As `muster file schema` names it.
    pub(super) document: &'static str,
    pub(super) kinds: &'static [&'static str],
}

const fn field(
    field: &'static str,
    type_name: &'static str,
    document: &'static str,
    kinds: &'static [&'static str],
) -> ResultField {
    ResultField { field, type_name, document, kinds }
}

pub(super) const RESULTS: [ResultField; 13] = [
    field("plan", "PlanResult", "plan", &["plan", "rollback-plan"]),
    field("history", "VersionList", "history", &["history"]),
    field("unmanaged", "UnmanagedResult", "drift-unmanaged", &["drift-unmanaged"]),
    field("run", "RunResult", "up", &["up", "rollback", "scale", "start", "stop", "down", "node"]),
    field("removal", "RemovalPreview", "down-dry-run", &["down-plan"]),
    field("expiry", "ExtendResult", "extend", &["extend"]),
    field("exec", "ExecResult", "exec", &["exec"]),
    field("copy", "CopyResult", "copy", &["copy"]),
    field("services", "ServiceList", "service-ls", &["service-add", "service"]),
    field("volumes", "VolumeList", "volume-ls", &["volume"]),
    field("people", "PeopleList", "vpn-peer-rm", &["vpn-peer-rm"]),
    field("ca", "CaResult", "ca-revoke", &["ca-revoke"]),
    field("transfers", "TransferList", "transfer-cancel", &["transfer-cancel"]),
];

/// What the work of an operation has returned. Work that has succeeded in part has both a result and a failure.
#[derive(Debug, Default)]
pub struct Ended {
    /// The result, as the JSON that is stored.
    pub(super) document: Option<String>,
    pub(super) failure: Option<Failure>,
}

impl Ended {
    pub fn new(result: &impl Document, failure: Option<Failure>) -> Result<Self, Failure> {
        let document = serde_json::to_string(result).map_err(anyhow::Error::from)?;
        Ok(Self { document: Some(document), failure })
    }

    pub fn with_failure(self, failure: Option<Failure>) -> Self {
        Self { failure, ..self }
    }

    pub fn done(result: &impl Document) -> Result<Self, Failure> {
        Self::new(result, None)
    }
}

impl From<Failure> for Ended {
    fn from(failure: Failure) -> Self {
        Self { document: None, failure: Some(failure) }
    }
}

impl HasStatus for Ended {
    fn status(&self) -> ExitStatus {
        self.failure.as_ref().map_or(ExitStatus::DONE, Failure::status)
    }
}

pub(super) fn error_of_failure(failure: &Failure) -> OperationError {
    let mut error = OperationError::new(failure.code().as_str(), failure.message(), failure.hint());
    error.cause = Some(failure.cause().as_str().to_owned());
    let (sources, diagnostics) = match failure {
        Failure::Error { .. } => return error,
        Failure::Rejected { sources, diagnostics } => (sources, diagnostics),
    };
    error.mistakes = muster_doc::documents(diagnostics, sources)
        .into_iter()
        .zip(diagnostics)
        .filter(|(_, diagnostic)| diagnostic.is_error())
        .map(|(found, _)| {
            let mut mistake = Mistake::new(found.code, found.message, found.hint);
            mistake.file = found.file.map(str::to_owned);
            mistake.line = found.line;
            mistake.column = found.column;
            mistake
        })
        .collect();
    error.hint = error.mistakes.first().map(|first| first.hint.clone()).unwrap_or_default();
    error.excerpt = Some(muster_doc::report(diagnostics, sources, false, EXCERPT_COLUMNS));
    error
}

/// The regular files below a folder. Links could lead to files of the controller's machine, and are reported to `skipped`.
pub(super) fn fetched_files(folder: &Path, skipped: &dyn Fn(&Path)) -> io::Result<Vec<File>> {
    let (mut folders, mut files, mut bytes) = (vec![folder.to_owned()], Vec::new(), 0);
    while let Some(next) = folders.pop() {
        for entry in fs_err::read_dir(next)? {
            let (path, metadata) = entry.and_then(|entry| Ok((entry.path(), entry.metadata()?)))?;
            let relative = path.strip_prefix(folder).unwrap_or(&path);
            if metadata.is_dir() {
                folders.push(path.clone());
            } else if let Some(name) = relative.to_str().filter(|_| metadata.is_file()) {
                bytes += metadata.len();
                if bytes > FILES_BYTES_MAX {
                    let limit = FILES_BYTES_MAX >> 20;
                    return Err(io::Error::other(format!(
                        "the files have more than the {limit} MiB that a result can hold"
                    )));
                }
                let mut file = File::new(name, &fs_err::read(&path)?);
                file.mode = u16::try_from(metadata.permissions().mode() & 0o777).ok();
                files.push(file);
            } else {
                skipped(relative);
            }
        }
    }
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use muster_client::request::KINDS;

    use super::*;

    #[test]
    fn each_kind_has_one_field_for_its_result() {
        for kind in KINDS {
            assert_eq!(RESULTS.iter().filter(|result| result.kinds.contains(&kind.name)).count(), 1, "{}", kind.name);
        }
    }
}
