//! Reads the option `--settings` of commands that use a provider without a cluster file.

use muster_app::error::Failure;
use muster_doc::{Diagnostic, SourceMap, Tree};
use muster_provider::Factory;

/// Refuses settings that name secrets. Without them, the provider could fall back to another account.
pub fn read(factory: &dyn Factory, text: Option<&str>) -> Result<Option<Tree>, Failure> {
    let mut sources = SourceMap::default();
    let parsed = text.map(|text| muster_doc::parse(&mut sources, "--settings", text));
    let (settings, mut diagnostics) = parsed.unwrap_or_default();
    diagnostics.extend(factory.check(settings.as_ref()));
    if diagnostics.iter().any(Diagnostic::is_error) {
        return Err(Failure::Rejected { sources, diagnostics });
    }
    if let Some(secret) = factory.credentials(settings.as_ref()).first() {
        let message = format!("`--settings` names the secret `{secret}`, but only a cluster file has secrets");
        return Err(Failure::usage(
            message,
            "give the credentials in `auth_data`, or in the variables that the provider reads",
        ));
    }
    Ok(settings)
}
