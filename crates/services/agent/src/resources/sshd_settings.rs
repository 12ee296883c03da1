//! Reads the settings of sshd with their origins, including those that an earlier line overrides.

use std::path::{Path, PathBuf};

use muster_types::matches_wildcards;

const FOLDER: &str = "etc/ssh";
/// That of sshd.
const INCLUDE_DEPTH_MAX: usize = 16;

pub(crate) struct Setting {
    pub(crate) file: PathBuf,
    /// In lower case.
    pub(crate) keyword: String,
    pub(crate) arguments: Vec<String>,
    /// It is in a `Match` block.
    pub(crate) is_conditional: bool,
}

/// In the order in which sshd reads them.
pub(crate) fn read(root: &Path) -> Vec<Setting> {
    let mut settings = Vec::new();
    read_file(root, &root.join(FOLDER).join("sshd_config"), (0, false), &mut settings);
    settings
}

fn read_file(root: &Path, file: &Path, (depth, is_in_block): (usize, bool), settings: &mut Vec<Setting>) {
    let mut is_conditional = is_in_block;
    for line in String::from_utf8_lossy(&fs_err::read(file).unwrap_or_default()).lines() {
        let Some((keyword, rest)) = line.trim().split_once([' ', '\t', '=']) else { continue };
        let (keyword, arguments) = (keyword.to_ascii_lowercase(), words(rest.trim_start_matches([' ', '\t', '='])));
        match keyword.as_str() {
            "match" => is_conditional = is_in_block || !arguments.concat().eq_ignore_ascii_case("all"),
            "include" if depth < INCLUDE_DEPTH_MAX => {
                for included in arguments.iter().flat_map(|pattern| expand(root, pattern)).filter(|it| it != file) {
                    read_file(root, &included, (depth + 1, is_conditional), settings);
                }
            }
            _ => settings.push(Setting { file: file.to_owned(), keyword, arguments, is_conditional }),
        }
    }
}

fn words(text: &str) -> Vec<String> {
    let parts = text.split(['"', '\'']).enumerate();
    let words = parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    words.take_while(|word| !word.starts_with('#')).map(str::to_owned).collect()
}

/// The paths that a pattern with `*` and `?` stands for.
pub(crate) fn expand(root: &Path, pattern: &str) -> Vec<PathBuf> {
    let mut paths = vec![if pattern.starts_with('/') { root.to_owned() } else { root.join(FOLDER) }];
    for part in pattern.split('/').filter(|part| !part.is_empty()) {
        if !part.contains(['*', '?']) {
            paths = paths.into_iter().map(|path| path.join(part)).collect();
            continue;
        }
        let is_meant = |name: &str| !name.starts_with('.') && matches_wildcards(part, name);
        let entries = paths.iter().filter_map(|path| fs_err::read_dir(path).ok()).flatten().flatten();
        paths = entries.filter(|entry| is_meant(&entry.file_name().to_string_lossy())).map(|it| it.path()).collect();
    }
    paths.sort();
    paths
}
