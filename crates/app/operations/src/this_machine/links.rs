//! Creates links that start this program under other names.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;

pub struct Link {
    pub path: PathBuf,
    pub state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum State {
    There,
    Missing,
    /// A link to muster at another path, or to a deleted one.
    Stale,
}

/// Returns the target of the links, and for each name what was found before.
pub fn create(folder: &Path, names: &[&str]) -> Result<(PathBuf, Vec<Link>), Failure> {
    let program = std::env::current_exe()?;
    let folder = whole(folder)?;
    let target = target(&program, &folder);

    let mut links = Vec::new();
    let mut foreign = Vec::new();
    for name in names {
        let path = folder.join(name);
        match state(&path, &target)? {
            Some(state) => links.push(Link { path, state }),
            None => foreign.push(path.display().to_string()),
        }
    }
    if !foreign.is_empty() {
        let hint =
            "move the file, choose another folder, or list the links to create: `muster compat setup-links DIR NAME…`";
        let message =
            format!("no links were created, because these files are not links to muster: {}", foreign.join(", "));
        return Err(Failure::new(message, hint, ExitStatus::FAILED));
    }
    for link in links.iter().filter(|link| link.state != State::There) {
        make(&target, &link.path)?;
    }
    Ok((target, links))
}

fn whole(folder: &Path) -> Result<PathBuf, Failure> {
    fs_err::canonicalize(folder).map_err(|error| {
        let hint = "give an existing folder, preferably one in PATH, such as ~/.local/bin";
        Failure::new(error, hint, ExitStatus::FAILED)
    })
}

/// In the program's own folder, uses a relative link, so that both can be moved together.
fn target(program: &Path, folder: &Path) -> PathBuf {
    match (program.parent(), program.file_name()) {
        (Some(parent), Some(name)) if parent == folder => PathBuf::from(name),
        _ => program.to_owned(),
    }
}

/// Returns `None` if the path is something else than a link to muster.
fn state(path: &Path, target: &Path) -> Result<Option<State>, Failure> {
    let found = match fs_err::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(State::Missing)),
        found => found?,
    };
    if !found.is_symlink() {
        return Ok(None);
    }
    let leads = fs_err::read_link(path)?;
    Ok(if leads == target {
        Some(State::There)
    } else if leads.file_name() == target.file_name() {
        Some(State::Stale)
    } else {
        None
    })
}

/// Creates the link under a temporary name and renames it, so that an existing one is replaced atomically.
fn make(target: &Path, path: &Path) -> Result<(), Failure> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let beside = path.with_file_name(format!(".{name}.{}.new", std::process::id()));
    fs_err::os::unix::fs::symlink(target, &beside)?;
    if let Err(error) = fs_err::rename(&beside, path) {
        fs_err::remove_file(&beside).ok();
        return Err(error.into());
    }
    Ok(())
}
