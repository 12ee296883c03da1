//! Reads the files of this machine that are sent with a task.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use muster_app::error::Failure;
use muster_task::{BundledFile, DataError};

/// A path below the current folder has the same place in the folder of a run. Of other paths, only the last part is used.
pub fn read(paths: &[PathBuf]) -> Result<Vec<BundledFile>, Failure> {
    let mut pending = Vec::new();
    for path in paths.iter().rev() {
        if path.to_string_lossy().contains("{{") {
            let hint =
                "give such an input by a URL: s3://BUCKET/{{.}}, or file:///PATH/{{.}} if the workers have that path";
            return Err(Failure::usage(
                format!("`{}` differs for each item, so it cannot be sent", path.display()),
                hint,
            ));
        }
        let is_below = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        let place = if is_below { path.as_os_str() } else { path.file_name().unwrap_or_default() };
        pending.push((
            path.clone(),
            Path::new(place).components().filter(|part| *part != Component::CurDir).collect::<PathBuf>(),
        ));
    }

    let too_large =
        |path: &Path| Failure::usage(DataError::TooLarge, format!("the limit is reached at {}", path.display()));
    let (mut files, mut room) = (Vec::new(), BundledFile::BYTES_MAX);
    while let Some((path, place)) = pending.pop() {
        // Folders count too, so that a loop of links ends.
        room = room.checked_sub(place.as_os_str().len()).ok_or_else(|| too_large(&path))?;
        let metadata =
            fs_err::metadata(&path).map_err(|error| Failure::usage(error, "an input is a file, a folder or a URL"))?;
        if metadata.is_dir() {
            for entry in fs_err::read_dir(&path)? {
                let entry = entry?;
                pending.push((entry.path(), place.join(entry.file_name())));
            }
            continue;
        }
        let Some(name) = place.to_str().filter(|_| metadata.is_file()) else {
            return Err(Failure::usage(
                format!("{} is no plain file with a name in UTF-8", path.display()),
                "leave it out",
            ));
        };
        let content =
            muster_stdx::read_at_most(fs_err::File::open(&path)?, room as u64)?.ok_or_else(|| too_large(&path))?;
        room -= content.len();
        let mut file = BundledFile::new(name, content);
        file.is_executable |= metadata.permissions().mode() & 0o100 != 0;
        files.push(file);
    }
    Ok(files)
}
