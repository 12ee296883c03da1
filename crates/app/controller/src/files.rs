//! Stores the files that a client uploads with a command.

use std::path::{Component, Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_api::CommandRequest;
use muster_app::error::Failure;
use muster_app::paths::plain;

/// Stores the files of a request in its own folder, with the same paths as on the client, and replaces paths in the
/// arguments by the new ones.
pub(crate) fn unpack(request: &mut CommandRequest, root: &Path) -> Result<(), Failure> {
    let here = |path: &Path| below(root, path);
    for file in &request.files {
        let path = here(&file.path);
        muster_stdx::create_private_dir(path.parent().unwrap_or(root))?;
        let content = BASE64_STANDARD.decode(&file.content).map_err(anyhow::Error::from)?;
        muster_stdx::write_atomic(&path, &content, 0o600)?;
    }
    for word in request.words.iter_mut().take_while(|word| *word != "--") {
        let value = word.find('=').map_or(0, |at| at + 1);
        let named = Path::new(&word[value..]);
        if named.is_absolute() && request.files.iter().any(|file| file.path == plain(named)) {
            *word = format!("{}{}", &word[..value], here(&plain(named)).display());
        }
    }
    request.folder = here(&request.folder);
    muster_stdx::create_private_dir(&request.folder)?;
    Ok(())
}

/// The place of a client's path among its uploaded files.
pub fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.components().filter(|part| matches!(part, Component::Normal(_))).collect::<PathBuf>())
}

#[cfg(test)]
mod tests {
    use muster_api::SentFile;

    use super::*;

    #[test]
    fn files_stay_within_the_root_whatever_their_paths_are() {
        let root = tempfile::tempdir().unwrap();
        let file = |path: &str| SentFile { path: path.into(), content: BASE64_STANDARD.encode(path) };
        let words = ["up", "/home/user/a/c.yaml", "--nodes=/home/user/n.yaml", "other", "--", "/home/user/n.yaml"];
        let mut request = CommandRequest {
            words: words.map(str::to_owned).to_vec(),
            env: std::collections::BTreeMap::new(),
            folder: "/home/user".into(),
            files: vec![file("/home/user/a/c.yaml"), file("/home/user/n.yaml"), file("/../../etc/x")],
            window: None,
            pipes: [true; 3],
        };
        unpack(&mut request, root.path()).unwrap();
        let at = |path: &str| root.path().join(path).display().to_string();
        assert_eq!(request.words[1], at("home/user/a/c.yaml"));
        assert_eq!(request.words[2], format!("--nodes={}", at("home/user/n.yaml")));
        assert_eq!(request.words[3..], ["other", "--", "/home/user/n.yaml"]);
        assert_eq!(request.folder, root.path().join("home/user"));
        assert_eq!(fs_err::read_to_string(root.path().join("etc/x")).unwrap(), "/../../etc/x");
        assert_eq!(plain(Path::new("/a/./b/../c")), Path::new("/a/c"));
    }
}
