//! Packs an installation of Sirikata, and unpacks it on nodes.

use std::path::Path;
use std::process::Command;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::output::Printer;

use crate::cluster::Cluster;

const FOLDERS: [&str; 3] = ["./bin", "./lib", "./share"];
/// A link to the archive that new nodes of EC2 get, beside the descriptions of the clusters.
const PUBLISHED: &str = ".cluster-sirikata-archive";

/// Returns the path of the archive, which is in the folder.
pub(crate) fn package(folder: &str, printer: &Printer) -> Result<String, Failure> {
    if let Some(missing) = FOLDERS.iter().find(|name| !Path::new(folder).join(name).is_dir()) {
        let hint = "give the folder that `make install` has filled";
        return Err(Failure::usage(format!("{folder} has no folder {}", &missing[2..]), hint));
    }
    let (partial, archive) = (tempfile::NamedTempFile::new_in(folder)?, Path::new(folder).join("sirikata.tar.bz2"));
    let packed =
        Command::new("tar").args(["-cjf", "-"]).args(FOLDERS).current_dir(folder).stdout(partial.reopen()?).status();
    if !packed.is_ok_and(|status| status.success()) {
        return Err(Failure::new(format!("cannot pack {folder}"), "this needs tar and bzip2", ExitStatus::FAILED));
    }
    fs_err::set_permissions(partial.path(), std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    partial.persist(&archive).map_err(|error| error.error)?;
    printer.note(&format!("Packed {}.", archive.display()));
    Ok(archive.to_string_lossy().into_owned())
}

/// The path itself, or for a folder that of its new archive.
pub(crate) fn of(path: &str, printer: &Printer) -> Result<String, Failure> {
    if fs_err::metadata(path)?.is_dir() { package(path, printer) } else { Ok(path.to_owned()) }
}

/// Replaces the copy to the Puppet master: remembers the archive for new nodes, and installs it in a running cluster if one is named.
pub(crate) fn publish(path: &str, cluster: Option<&str>, printer: &Printer) -> Result<ExitStatus, Failure> {
    let archive = of(path, printer)?;
    if published().is_some() {
        fs_err::remove_file(PUBLISHED)?;
    }
    fs_err::os::unix::fs::symlink(std::path::absolute(&archive)?, PUBLISHED)?;
    printer.note(&format!("A Puppet master is not needed: `ec2 nodes boot` in this folder installs {archive}."));
    cluster.map_or(Ok(ExitStatus::DONE), |name| install(&Cluster(name), &archive))
}

pub(crate) fn published() -> Option<String> {
    Some(fs_err::read_link(PUBLISHED).ok()?.to_string_lossy().into_owned())
}

/// Unpacks an archive in the Sirikata folder of each node.
pub(crate) fn install(cluster: &Cluster<'_>, archive: &str) -> Result<ExitStatus, Failure> {
    const COPY: &str = "/var/tmp/sirikata-archive";
    let plain = without_bzip2(archive);
    let archive = plain.as_ref().and_then(|plain| plain.path().to_str()).unwrap_or(archive);
    let mut status = cluster.run(&["copy", archive, &format!("*:{COPY}")])?;
    for node in cluster.nodes()? {
        let [name, user, folder] =
            ["node", "username", "sirikata_path"].map(|key| node[key].as_str().unwrap_or_default());
        let script =
            r#"install -d -o "$1" "$2" && chown "$1" "$3" && runuser -u "$1" -- tar -C "$2" -xf "$3" && rm "$3""#;
        if status == ExitStatus::DONE {
            status =
                cluster.run(&["exec", "--no-stdin", name, "--", "/bin/sh", "-c", script, "sh", user, folder, COPY])?;
        }
    }
    Ok(status)
}

/// Decompresses an archive here, where it was made: minimal hosts lack bzip2. `None`: it has another format, or that fails.
fn without_bzip2(archive: &str) -> Option<tempfile::NamedTempFile> {
    let plain = tempfile::NamedTempFile::new().ok()?;
    let mut bzip2 = Command::new("bzip2");
    bzip2.args(["-dc", "--", archive]).stdout(plain.reopen().ok()?).output().ok()?.status.success().then_some(plain)
}
