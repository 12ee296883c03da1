//! Turns the requests of operations into the commands that carry them out, which declare the permission and the audit entry.

mod arguments;
mod perform;

#[cfg(test)]
mod tests;

use std::path::Path;

use muster_api::Permission;
use muster_client::request::AnyRequest;
use muster_controller::operations::Requirements;
use muster_types::ClusterName;

use crate::cli::{self, Command};
use crate::commands;
use arguments::Arguments;

pub(crate) use perform::perform;

const SUMMARY_CHARS_MAX: usize = 200;

/// The command for a request. Its absolute paths are below `uploads`, if that is given. The error is a message for the client.
pub(crate) fn command(
    request: &AnyRequest,
    uploads: Option<&Path>,
) -> Result<(commands::Command, Option<ClusterName>), String> {
    let arguments = Arguments::of(request, uploads)?;
    Ok((parse(&arguments)?, arguments.cluster))
}

fn parse(arguments: &Arguments) -> Result<commands::Command, String> {
    match cli::parse(arguments.words()?).map(|cli| cli.command) {
        Ok(Command::Listed(command)) => Ok(command),
        Ok(Command::Internal(_)) => Err("this is not an operation".to_owned()),
        Err(error) => {
            let text = error.to_string();
            let reason = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect::<Vec<_>>().join(" ");
            Err(format!(
                "the request does not fit `muster {}`: {}",
                arguments.command,
                reason.trim_start_matches("error: ")
            ))
        }
    }
}

/// The query of a URL may be a signature, and its user may have a password.
fn without_credentials(target: &str) -> String {
    let target = target.split('?').next().unwrap_or_default();
    let Some((scheme, rest)) = target.split_once("://") else { return target.to_owned() };
    let authority = rest.split('/').next().unwrap_or_default();
    format!("{scheme}://{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

pub(crate) fn examine(request: &AnyRequest) -> Result<Requirements, String> {
    let arguments = Arguments::of(request, None)?;
    let declared = parse(&arguments)?.execution().route.permission();
    let (has_paths, uses_storage) = match request {
        AnyRequest::Plan(plan) => (plan.source.file.is_some(), false),
        AnyRequest::Up(up) => (up.source.file.is_some(), false),
        AnyRequest::CopyFiles(_) => (true, arguments.targets.iter().any(|path| muster_storage::is_url(path))),
        _ => (false, false),
    };
    // Storage systems are reached with the credentials of the controller's machine, as by `copy --background`.
    let permission =
        if uses_storage || declared == Some(Permission::Admin) { Permission::Admin } else { Permission::Operate };
    let targets = arguments.targets.iter().map(String::as_str).map(without_credentials);
    let summary = std::iter::once(arguments.command.clone()).chain(targets).collect::<Vec<_>>().join(" ");
    let summary = summary.chars().take(SUMMARY_CHARS_MAX).collect();
    Ok(Requirements { permission, cluster: arguments.cluster, summary, has_paths })
}
