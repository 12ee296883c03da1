//! Turns the end of a command into the result and the error of its operation.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_client::operation::{Mistake, OperationError};
use muster_client::request::File;
use serde_json::Value;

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

pub(super) const RESULTS: [ResultField; 11] = [
    field("plan", "PlanResult", "plan", &["plan"]),
    field("run", "RunResult", "up", &["up", "scale", "start", "stop", "down", "node"]),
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

fn code(status: ExitStatus) -> &'static str {
    match status {
        ExitStatus::PARTLY => "partly_done",
        ExitStatus(4) => "timed_out",
        ExitStatus::LOCKED => "locked",
        ExitStatus::USAGE => "usage",
        ExitStatus::BAD_FILE => "bad_file",
        ExitStatus::UNREACHABLE => "unreachable",
        ExitStatus::NO_PERMISSION => "no_permission",
        _ => "failed",
    }
}

pub(super) fn error_of_failure(failure: &Failure) -> OperationError {
    let code = code(failure.status());
    let (sources, diagnostics) = match failure {
        Failure::Error { hint, .. } => return OperationError::new(code, failure.message(), hint),
        Failure::Rejected { sources, diagnostics } => (sources, diagnostics),
    };
    let mistakes: Vec<Mistake> = muster_doc::documents(diagnostics, sources)
        .into_iter()
        .zip(diagnostics)
        .filter(|(_, diagnostic)| diagnostic.is_error())
        .map(|(found, _)| Mistake {
            code: found.code.to_owned(),
            message: found.message,
            hint: found.hint.to_owned(),
            file: found.file.map(str::to_owned),
            line: found.line,
            column: found.column,
        })
        .collect();
    let hint = mistakes.first().map(|first| first.hint.clone()).unwrap_or_default();
    let excerpt = Some(muster_doc::report(diagnostics, sources, false, EXCERPT_COLUMNS));
    OperationError { mistakes, excerpt, ..OperationError::new(code, failure.message(), hint) }
}

/// The error of a command that has printed its result, and ended with this exit code. `warning` is its last one.
pub(super) fn error_of_status(
    kind: &str,
    status: ExitStatus,
    document: &Value,
    warning: Option<&str>,
) -> OperationError {
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let problem = |node: &Value| {
        let exit = node["code"].as_i64().filter(|code| *code != 0).map(|code| format!("exit code {code}"));
        let reason = text(&node["reason"]).filter(|_| node["phase"] == "failed").or(text(&node["error"])).or(exit)?;
        let name = text(&node["name"]).or(text(&node["node"]))?;
        let message = if reason.starts_with(&name) { reason } else { format!("{name}: {reason}") };
        Some((message, text(&node["hint"]).unwrap_or_default()))
    };
    let problems: Vec<_> = document["nodes"].as_array().into_iter().flatten().filter_map(problem).collect();
    let (message, hint) = match problems.as_slice() {
        [] => {
            let listed =
                [&document["leftovers"][0], &document["not_read"][0], &document["storage"]["failures"][0]["message"]];
            let reason = listed.into_iter().find_map(text).or(warning.map(str::to_owned));
            (
                reason.unwrap_or_else(|| format!("{kind} ended with exit code {}", status.0)),
                "its events say more".to_owned(),
            )
        }
        [one] => one.clone(),
        [(first, hint), others @ ..] => (format!("{first}; and {} more nodes", others.len()), hint.clone()),
    };
    OperationError::new(if kind == "exec" { "command_failed" } else { code(status) }, message, hint)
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
                let mode = u16::try_from(metadata.permissions().mode() & 0o777).ok();
                files.push(File { mode, ..File::new(name, &fs_err::read(&path)?) });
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
