//! Writes keys and certificates into a folder of the user, without replacing what it has not been told to.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_pki::named::{ExportedFile, NamedCa};
use tempfile::NamedTempFile;

pub(super) const PUBLIC: u32 = 0o644;
pub(super) const PRIVATE: u32 = 0o600;

/// Files that can be written. They are reserved before a certificate is issued, so that none is issued in vain.
pub(super) struct Output {
    replaces: bool,
    files: Vec<(PathBuf, NamedTempFile)>,
}

impl Output {
    pub(super) fn reserve(folder: &Path, names: &[&str], replaces: bool) -> Result<Self, Failure> {
        let paths = names.iter().map(|name| folder.join(name));
        if let Some(path) = paths.clone().find(|path| !replaces && path.symlink_metadata().is_ok()) {
            return Err(exists(&path));
        }
        fs_err::create_dir_all(folder)?;
        let reserve = |path| Ok((path, tempfile::Builder::new().prefix(".muster-").tempfile_in(folder)?));
        Ok(Self { replaces, files: paths.map(reserve).collect::<io::Result<_>>()? })
    }

    /// `contents`: with their modes, in the order of the names. No file appears before all are on disk.
    pub(super) fn write(mut self, contents: &[(Vec<u8>, u32)]) -> Result<Vec<PathBuf>, Failure> {
        for ((_, file), (content, mode)) in self.files.iter_mut().zip(contents) {
            file.write_all(content)?;
            // FAT has no modes, and temporary files are private already.
            file.as_file().set_permissions(std::fs::Permissions::from_mode(*mode)).ok();
        }
        self.files.iter().try_for_each(|(_, file)| file.as_file().sync_data())?;
        let mut written = Vec::new();
        for (path, file) in self.files {
            match if self.replaces { file.persist(&path) } else { file.persist_noclobber(&path) } {
                Ok(_) => written.push(path),
                Err(failed) if failed.error.kind() == io::ErrorKind::AlreadyExists => return Err(exists(&path)),
                Err(failed) => {
                    return Err(
                        io::Error::new(failed.error.kind(), format!("{}: {}", path.display(), failed.error)).into()
                    );
                }
            }
        }
        Ok(written)
    }
}

/// The files in a folder that hold a private key from an earlier `muster ca issue`.
pub(super) fn left_over(folder: &Path, written: &[PathBuf]) -> Vec<PathBuf> {
    let paths = fs_err::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let has_key = |path: &PathBuf| path.ends_with("cert.p12") || path.extension().is_some_and(|it| it == "ovpn");
    paths.filter(|path| has_key(path) && !written.contains(path)).collect()
}

fn exists(path: &Path) -> Failure {
    Failure::usage(
        format!("{} exists already", path.display()),
        "choose another folder, or replace the files with `--force`",
    )
}

/// Writes or updates the files by which programs trust a CA. The folder may contain other CAs.
pub fn export(ca: &NamedCa, folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let files = ca.exported_files(|name| fs_err::read(folder.join(name)).ok())?;
    let is_own =
        |file: &&ExportedFile| fs_err::read(folder.join(&file.identified_by)).is_ok_and(|found| ca.owns(&found));
    let own: BTreeSet<&String> = files.iter().filter(is_own).map(|file| &file.name).collect();
    let wanted = files.iter().filter(|file| file.content.is_some());
    let paths = wanted.filter(|file| !own.contains(&file.name)).map(|file| folder.join(&file.name));
    if let Some(path) = paths.into_iter().find(|path| path.symlink_metadata().is_ok()) {
        let message = format!("{} exists, and does not belong to the CA `{}`", path.display(), ca.name());
        return Err(Failure::new(message, "move it away, or choose another folder", ExitStatus::FAILED));
    }
    fs_err::create_dir_all(folder)?;
    let mut written = Vec::new();
    for ExportedFile { name, content, .. } in &files {
        let path = folder.join(name);
        if let Some(content) = content {
            muster_stdx::write_atomic(&path, content, PUBLIC)?;
            written.push(path);
        } else if own.contains(name) && path.exists() {
            fs_err::remove_file(path)?;
        }
    }
    Ok(written)
}
