//! The installed files and their paths.

use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use flate2::{Compression, GzBuilder};

use crate::{Release, run};

const DOCUMENTS: &str = "usr/share/doc/muster";
/// Shells load one of these at the first TAB and then query the program, so that completions always match its version.
const COMPLETIONS: [(&str, &str); 3] = [
    ("usr/share/bash-completion/completions/muster", "source <(COMPLETE=bash muster)\n"),
    // zsh has already requested completions when it loads this file, so they are added here.
    (
        "usr/share/zsh/vendor-completions/_muster",
        "#compdef muster\nsource <(COMPLETE=zsh muster)\n_clap_dynamic_completer_muster \"$@\"\n",
    ),
    ("usr/share/fish/vendor_completions.d/muster.fish", "COMPLETE=fish muster | source\n"),
];

pub(crate) fn stage(release: &Release<'_>, folder: &Path) -> Result<()> {
    let program = fs_err::read(release.program)?;
    write(&folder.join("usr/bin/muster"), &program, 0o755)?;
    for (path, text) in COMPLETIONS {
        write(&folder.join(path), text.as_bytes(), 0o644)?;
    }
    write(&folder.join("usr/lib/systemd/system/muster.service"), include_bytes!("../files/muster.service"), 0o644)?;
    write(&folder.join("etc/default/muster"), include_bytes!("../files/default"), 0o644)?;
    write(&folder.join("usr/share/muster/apparmor"), include_bytes!("../files/apparmor"), 0o644)?;
    manual(release, &folder.join("usr/share/man/man1"))?;
    let read = |name: &str| fs_err::read(release.root.join(name));
    let licences = [b"Muster is under either of these licences, as you like.\n\n".to_vec(), read("LICENSE-APACHE")?];
    let copyright =
        [licences.concat(), b"\n\n".to_vec(), read("LICENSE-MIT")?, b"\n\n".to_vec(), read("NOTICE")?].concat();
    write(&folder.join(DOCUMENTS).join("copyright"), &copyright, 0o644)?;
    write(&folder.join(DOCUMENTS).join("README.md"), &read("README.md")?, 0o644)?;
    write_packed(&folder.join(DOCUMENTS).join("changelog.gz"), &read("CHANGELOG.md")?)?;
    for entry in fs_err::read_dir(release.root.join("examples"))? {
        let path = entry?.path();
        if path.is_file() {
            let name = path.file_name().context("a file has a name")?;
            write(&folder.join(DOCUMENTS).join("examples").join(name), &fs_err::read(&path)?, 0o644)?;
        }
    }
    Ok(())
}

/// The program alone, where that of another architecture looks for it.
pub(crate) fn stage_for_nodes(release: &Release<'_>, folder: &Path) -> Result<()> {
    let path = folder.join(format!("usr/lib/muster/muster-{}", release.architecture.kernel));
    write(&path, &fs_err::read(release.program)?, 0o755)
}

/// The program writes its manual pages itself.
fn manual(release: &Release<'_>, folder: &Path) -> Result<()> {
    fs_err::create_dir_all(folder)?;
    run(Command::new(release.own_program).arg("generate-manual").arg(folder))?;
    for entry in fs_err::read_dir(folder)? {
        let path = entry?.path();
        write_packed(&path.with_added_extension("gz"), &fs_err::read(&path)?)?;
        fs_err::remove_file(path)?;
    }
    Ok(())
}

pub(crate) fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    fs_err::create_dir_all(path.parent().context("a file lies in a folder")?)?;
    fs_err::write(path, bytes)?;
    Ok(fs_err::set_permissions(path, std::fs::Permissions::from_mode(mode))?)
}

/// Omits the timestamp, so that the output is reproducible.
fn write_packed(path: &Path, bytes: &[u8]) -> Result<()> {
    let mut packer = GzBuilder::new().write(Vec::new(), Compression::best());
    packer.write_all(bytes)?;
    write(path, &packer.finish()?, 0o644)
}

/// All files below a folder, sorted, with their relative paths and their sizes in bytes.
pub(crate) fn files(folder: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    for entry in fs_err::read_dir(folder)? {
        let entry = entry?;
        let (name, data) = (PathBuf::from(entry.file_name()), entry.metadata()?);
        if data.is_dir() {
            found.extend(files(&entry.path())?.into_iter().map(|(path, bytes)| (name.join(path), bytes)));
        } else {
            found.push((name, data.len()));
        }
    }
    found.sort();
    Ok(found)
}
