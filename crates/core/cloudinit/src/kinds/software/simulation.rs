//! Asks apt or dnf what else an installation would do. Agents and hosts without an agent run the same script.

use muster_types::shell::quote;

use crate::Package;

const SCRIPT: &str = include_str!("simulation.sh");
pub const REMOVED: &str = "the package manager removes it to install other packages";

/// What an installation would do to a package that is installed.
#[derive(Debug, PartialEq, Eq)]
pub struct Consequence {
    pub package: String,
    /// As text for people.
    pub effect: String,
    pub is_removal: bool,
}

/// It changes nothing, and so uses the package lists that the host has.
pub fn script<'a>(packages: impl IntoIterator<Item = &'a Package>) -> String {
    let words = packages.into_iter().map(|package| match &package.version {
        Some(version) => quote(&format!("{}={version}", package.name)),
        None => quote(&package.name),
    });
    crate::host::script(&format!("set -- {}\n{SCRIPT}", words.collect::<Vec<_>>().join(" ")))
}

pub fn parse(output: &str) -> Vec<Consequence> {
    let consequence = |line: &str| {
        let (package, effect) = match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["removes", package] => (package, REMOVED.to_owned()),
            ["downgrades", package, old, new] => (package, format!("it is downgraded from {old} to {new}")),
            ["restarts", package, unit] => {
                (package, format!("it is updated with other packages, which may restart {unit}"))
            }
            _ => return None,
        };
        Some(Consequence { package: package.to_owned(), is_removal: effect == REMOVED, effect })
    };
    output.lines().filter_map(consequence).collect()
}

/// Prints the packages that go with this one, each in a line.
pub fn removal_script(name: &str) -> String {
    crate::host::script(&format!("set -- {}\n{}", quote(name), include_str!("removal.sh")))
}

pub fn parse_removal(name: &str, output: &str) -> Vec<Consequence> {
    let consequence = |package: &str| {
        let effect = if package == name {
            "it is declared absent, and is removed".to_owned()
        } else {
            format!("it needs {name}, and is removed with it")
        };
        Consequence { package: package.to_owned(), effect, is_removal: true }
    };
    output.lines().map(consequence).collect()
}
