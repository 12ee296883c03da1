//! Checks conventions that the compiler does not: reads the whole project and reports all violations.

mod client_types;
mod cycles;
mod early_returns;
mod file;
mod imports;
mod links;
mod manifests;
mod module_order;
mod programs;
mod releases;
mod scenarios;
mod shell_assertions;
mod shell_syntax;
mod single_places;
mod sources;

use anyhow::{Result, bail};

use self::file::{read, read_if};

/// Fails with all violations.
pub(crate) fn check() -> Result<()> {
    let sources = read("rs")?;
    let mut complaints = sources::complaints(&sources);
    complaints.extend(early_returns::complaints(&sources)?);
    complaints.extend(client_types::complaints(&sources)?);
    complaints.extend(programs::complaints(&sources));
    complaints.extend(single_places::complaints(&sources));
    complaints.extend(cycles::complaints(&sources)?);
    complaints.extend(module_order::complaints(&sources, &crate::layers::module_orders()?)?);
    complaints.extend(manifests::complaints(&read("toml")?, &sources)?);
    complaints.extend(manifests::banned_crates()?);
    complaints.extend(releases::complaints(&read_if(releases::is_checked)?));
    let pages = read("md")?;
    complaints.extend(links::complaints(&pages));
    complaints.extend(scenarios::complaints(&pages, &sources));
    for files in [sources, pages, read("sh")?, read_if(|path| path.ends_with("recipe.yaml"))?] {
        complaints.extend(shell_assertions::complaints(&files)?);
    }
    if !complaints.is_empty() {
        bail!("{}", complaints.join("\n"));
    }
    Ok(())
}
