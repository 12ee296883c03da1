//! Checks that only the migrations and the bootstrap of upgrades know the releases of Muster.

use std::path::Path;

use super::file::File;

/// Files and folders with these names may know releases.
const EXEMPT: [&str; 3] = ["migrations", "upgrade", "tests"];
const EXTENSIONS: [&str; 6] = ["rs", "sh", "py", "ts", "j2", "yaml"];

/// The ways to ask for a release.
const QUESTIONS: [&str; 6] =
    ["is_older(", "is_newer(", "upgrade::compare", "needs_upgrade(", "agent_release.", "muster --version"];
/// The release of this program may be shown and recorded, but not compared.
const OWN_RELEASE: [&str; 2] = ["CARGO_PKG_VERSION", "RELEASE"];
const COMPARISONS: [&str; 4] = [" == ", " != ", ".cmp(", "_order("];
/// What precedes the number of a release in a comment or a comparison.
const BEFORE_NUMBER: [&str; 8] = ["version ", "release ", "muster ", "before ", "since ", "until ", "of ", "with(\""];

pub(super) fn is_checked(path: &Path) -> bool {
    let is_product =
        ["crates", "recipes", "python", "plugins", "web/src"].iter().any(|folder| path.starts_with(folder));
    let is_source = path.extension().is_some_and(|found| EXTENSIONS.iter().any(|known| found == *known));
    let is_exempt = path.with_extension("").iter().any(|part| EXEMPT.iter().any(|name| part == *name));
    is_product && is_source && !is_exempt && !path.starts_with("crates/dev")
}

pub(super) fn complaints(files: &[File]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in files {
        let product = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (line, number) in product.lines().zip(1..) {
            if asks_for_release(line) || names_release(line) {
                let advice = "only migrations and the upgrade may know a release of Muster";
                complaints.push(format!("{}:{number}: {advice}", file.path.display()));
            }
        }
    }
    complaints
}

fn asks_for_release(line: &str) -> bool {
    let has_any = |patterns: &[&str]| patterns.iter().any(|pattern| line.contains(pattern));
    let has_word =
        |word| line.split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|found| found == word);
    has_any(&QUESTIONS) || OWN_RELEASE.into_iter().any(has_word) && has_any(&COMPARISONS)
}

/// Finds `0.4` and `0.4.0`, but neither the release `0.2.11` of another program nor a duration such as `0.5 s`.
fn names_release(line: &str) -> bool {
    let line = line.to_lowercase();
    let is_release = |text: &str| {
        let length = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
        let (number, rest) = text.split_at(length);
        let has_unit =
            rest.split_whitespace().next().is_some_and(|word| matches!(word.trim_end_matches(['.', ',']), "s" | "%"));
        let parts: Vec<&str> = number.trim_end_matches('.').split('.').collect();
        !has_unit && matches!(parts[..], ["0", minor] | ["0", minor, "0"] if minor.len() == 1)
    };
    BEFORE_NUMBER.iter().any(|word| line.match_indices(word).any(|(at, _)| is_release(&line[at + word.len()..])))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(path: &str, line: &str) -> bool {
        is_checked(Path::new(path)) && !complaints(&[File { path: path.into(), text: line.to_owned() }]).is_empty()
    }

    #[test]
    fn general_code_and_recipes_know_no_release() {
        for line in [
            "/// Agents before 0.5 lack this route.",
            "# A node that Version 0.4.0 has configured lacks the script.",
            "reply.version.starts_with(\"0.3.\")",
            "if status.version != env!(\"CARGO_PKG_VERSION\") {",
            "if is_older(&status.version) {",
            "case $(muster --version) in",
        ] {
            assert!(
                is_refused("crates/app/cluster/src/open.rs", line) && is_refused("recipes/nfs/check.sh", line),
                "{line}"
            );
            assert!(!is_refused("crates/app/cluster/src/migrations/mod.rs", line), "{line}");
            assert!(!is_refused("crates/ports/api/src/upgrade.rs", line), "{line}");
        }
    }

    #[test]
    fn other_numbers_and_the_display_of_the_release_pass() {
        for line in ["// sudo-rs before 0.2.11 cannot.", "// A pause of 0.5 s.", "format!(\"muster {RELEASE}\")"] {
            assert!(!is_refused("crates/app/cluster/src/open.rs", line), "{line}");
        }
    }
}
