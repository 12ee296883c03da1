//! Finds the soaks that have not passed on the present code.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use super::SOAKS;
use super::record::Record;
use crate::shell::{command, read};
use crate::workspace;

const SOURCES_OF_ALL: &[&str] = &["Cargo.lock", "crates/base", "crates/ports", "crates/dev/testkit"];

/// A line for each such soak, with the reason.
pub fn list() -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for soak in SOAKS {
        let sources = [SOURCES_OF_ALL, &soak.sources.concat()].concat();
        if let Some(reason) = reason(&workspace::root(), &Record::read(soak.name)?, &sources)? {
            lines.push(format!("{:<16} {reason}", soak.name));
        }
    }
    Ok(lines)
}

fn reason(root: &Path, record: &Record, sources: &[&str]) -> Result<Option<String>> {
    if !record.has_passed() {
        return Ok(Some(record.summary().to_owned()));
    }
    if let Some(source) = sources.iter().find(|source| !root.join(source).exists()) {
        return Ok(Some(format!("its source {source} does not exist; correct the list of soaks")));
    }

    let commits: BTreeSet<&str> = record.runs().map(|run| run.commit.as_str()).collect();
    for commit in commits {
        if commit.ends_with('+') {
            return Ok(Some(format!("ran with uncommitted changes ({commit})")));
        }
        if git(root, &["rev-parse", "--quiet", "--verify", &format!("{commit}^{{commit}}")]).is_err() {
            return Ok(Some(format!("ran on {commit}, which this repository lacks")));
        }

        let edited = git(root, &[&["diff", "--name-only", commit, "--"], sources].concat())?;
        let added = git(root, &[&["ls-files", "--others", "--exclude-standard", "--"], sources].concat())?;
        let changed: Vec<&str> = edited.lines().chain(added.lines()).collect();
        match changed.as_slice() {
            [] => {}
            [file] => return Ok(Some(format!("changed since {commit}: {file}"))),
            [file, more @ ..] => return Ok(Some(format!("changed since {commit}: {file} and {} more", more.len()))),
        }
    }
    Ok(None)
}

fn git(root: &Path, arguments: &[&str]) -> Result<String> {
    let mut git = command("git", arguments);
    git.current_dir(root);
    read(git)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soaks::record::Outcome;
    use crate::soaks::record::tests::record;

    #[test]
    fn a_result_is_stale_when_one_of_its_sources_changes() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let run = |words: &str| git(root, &words.split(' ').collect::<Vec<_>>()).unwrap();
        let stale = || reason(root, &record(&[Some(Outcome::Passed)]), &["own"]).unwrap();

        fs_err::write(root.join("own"), "1").unwrap();
        run("init --quiet");
        run("add own");
        run("-c user.name=a -c user.email=a@example.org commit --quiet --no-gpg-sign --message=first");
        assert_eq!(stale().unwrap(), "ran on abc, which this repository lacks");

        run("branch abc");
        fs_err::write(root.join("other"), "1").unwrap();
        assert_eq!(stale(), None);

        fs_err::write(root.join("own"), "2").unwrap();
        assert_eq!(stale().unwrap(), "changed since abc: own");
    }
}
