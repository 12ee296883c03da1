//! Finds the packages that this machine lacks. Nodes of the image `host` have its `/usr`, and cannot install any.

use std::collections::BTreeSet;

/// Empty if this machine has no list of dpkg, since nothing is known then.
pub(crate) fn missing(wanted: &BTreeSet<String>) -> Vec<String> {
    let status = (!wanted.is_empty()).then(|| fs_err::read("/var/lib/dpkg/status").ok()).flatten();
    status.map(|status| missing_in(&String::from_utf8_lossy(&status), wanted)).unwrap_or_default()
}

/// Leaves versions and tasks to the node.
fn missing_in(status: &str, wanted: &BTreeSet<String>) -> Vec<String> {
    let is_installed =
        |entry: &&str| entry.lines().any(|line| line.starts_with("Status:") && line.ends_with(" installed"));
    let lines = status.split("\n\n").filter(is_installed).flat_map(str::lines);
    let lists = lines.filter_map(|line| line.strip_prefix("Package:").or(line.strip_prefix("Provides:")));
    let names: BTreeSet<&str> =
        lists.flat_map(|list| list.split(',')).filter_map(|item| item.split_whitespace().next()).collect();

    let lacks = |package: &&String| package.split([':', '/', '=']).next().is_some_and(|name| !names.contains(name));
    wanted.iter().filter(|package| !names.is_empty() && !package.ends_with('^')).filter(lacks).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provided_packages_are_there_and_removed_ones_are_not() {
        let status = "Package: mawk\nStatus: install ok installed\nProvides: awk (= 1), nawk\n\n\
                      Package: nano\nStatus: deinstall ok config-files\n";
        let wanted = ["awk", "lamp^", "mawk:amd64", "mawk=2", "nano", "nawk", "vim=9"].map(str::to_owned).into();
        assert_eq!(missing_in(status, &wanted), ["nano", "vim=9"]);
        assert_eq!(missing_in("", &wanted), [""; 0]);
    }
}
