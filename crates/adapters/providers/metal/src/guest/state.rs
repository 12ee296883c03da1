//! Saves what a diskless node needs to be itself again after a boot, encrypted, at its boot service; and restores it.

use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use muster_netboot::Stage;
use tokio::signal::unix::{SignalKind, signal};

use super::server::Server;
use super::{FOLDER, say};
use crate::encryption::{self, Key};

const AGENT: &str = "var/lib/muster";
/// Its first line is the configuration. The others record steps, which a new root needs again.
const JOURNAL: &str = "var/lib/muster/apply/journal";
/// Of `AGENT`: results of steps and their copies, votes that must never be older than their last use, and boot files.
const LEFT_OUT: [&str; 4] = ["apply", "before-migration", "services", "boot"];
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Several programs write these files, so they are compared at intervals.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The node with the boot service may have been installed anew.
const REPEAT_INTERVAL: Duration = Duration::from_mins(5);

fn key_file() -> PathBuf {
    Path::new(FOLDER).join("key")
}

/// Hands the key from the first stage to `keep`.
pub(super) fn leave_key(key: &Key) -> io::Result<()> {
    muster_stdx::write_whole(&key_file(), key, 0o600)
}

/// Returns false, and writes nothing, if the state is not for this key.
pub(super) fn restore(root: &Path, key: &Key, encrypted: &[u8]) -> io::Result<bool> {
    let Some(archive) = encryption::decrypt(key, encrypted) else { return Ok(false) };
    muster_stdx::create_private_dir(&root.join(AGENT).join("apply"))?;
    tar::Archive::new(archive.as_slice()).unpack(root)?;
    Ok(true)
}

/// Runs until it is terminated.
pub(super) async fn keep(server: &Server) -> io::Result<()> {
    let key = Key::try_from(fs_err::read(key_file())?).map_err(|_| io::Error::other("the key is damaged"))?;
    let (root, mut terminate) = (Path::new("/"), signal(SignalKind::terminate())?);
    server.report_once(Stage::Running, "").await;
    let (mut saved, mut due, mut is_last) = (Vec::new(), Instant::now(), false);
    loop {
        let files = files(root);
        let is_enrolled = files.iter().any(|(path, _)| path.ends_with("identity.json"));
        let mut pause = CHECK_INTERVAL;
        if is_enrolled && (files != saved || due <= Instant::now()) {
            let encrypted = archive(root, &files).and_then(|archive| encryption::encrypt(&key, &archive));
            let sent = async { server.save_state(encrypted.map_err(|error| error.to_string())?).await };
            match sent.await {
                Ok(()) => (saved, due) = (files, Instant::now() + REPEAT_INTERVAL),
                Err(cause) => {
                    say(&format!("cannot save the state of this node at {}: {cause}", server.address));
                    pause = RETRY_INTERVAL;
                }
            }
        }
        if is_last {
            return Ok(());
        }
        is_last = tokio::time::timeout(pause, terminate.recv()).await.is_ok();
    }
}

/// The files to save, each with numbers that change with its content.
fn files(root: &Path) -> Vec<(PathBuf, [i128; 3])> {
    let entries = |folder: &Path| {
        let names = fs_err::read_dir(root.join(folder)).into_iter().flatten().flatten();
        names.map(|entry| folder.join(entry.file_name())).collect::<Vec<_>>()
    };
    let mut open = entries(Path::new(AGENT));
    open.retain(|path| !LEFT_OUT.iter().any(|name| path.ends_with(name)));
    let is_host_key = |path: &PathBuf| path.to_string_lossy().starts_with("etc/ssh/ssh_host_");
    open.extend(entries(Path::new("etc/ssh")).into_iter().filter(is_host_key).chain(["etc/machine-id".into()]));
    let mut found = Vec::new();
    while let Some(path) = open.pop() {
        match fs_err::symlink_metadata(root.join(&path)) {
            Ok(file) if file.is_dir() => open.extend(entries(&path)),
            Ok(file) if file.is_file() && file.len() <= FILE_BYTES_MAX => {
                found.push((path, [file.ino().into(), file.mtime().into(), file.mtime_nsec().into()]));
            }
            _ => {}
        }
    }
    // Each configuration gets a new file.
    found.extend(fs_err::metadata(root.join(JOURNAL)).map(|file| (JOURNAL.into(), [file.ino().into(), 0, 0])));
    found.sort();
    found
}

fn archive(root: &Path, files: &[(PathBuf, [i128; 3])]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, _) in files {
        let (file, mut content) = (fs_err::File::open(root.join(path))?, Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&file.metadata()?);
        if path == Path::new(JOURNAL) {
            BufReader::new(file).read_until(b'\n', &mut content)?;
        } else {
            io::Read::read_to_end(&mut &file, &mut content)?;
        }
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content.as_slice())?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_root_gets_the_identity_and_the_configuration_but_no_finished_steps() {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let kept = ["var/lib/muster/identity.json", "var/lib/muster/data/db/rows.join", "etc/ssh/ssh_host_ed25519_key"];
        let lost = ["var/lib/muster/services/votes", "var/lib/muster/apply/services.json", "etc/ssh/sshd_config"];
        for name in kept.iter().chain(&lost).chain(&[JOURNAL]) {
            fs_err::create_dir_all(old.path().join(name).parent().unwrap()).unwrap();
            muster_stdx::write_whole(&old.path().join(name), b"secret\ndone\n", 0o600).unwrap();
        }
        let encrypted = encryption::encrypt(&[1; 32], &archive(old.path(), &files(old.path())).unwrap()).unwrap();
        assert!(!encrypted.windows(6).any(|bytes| bytes == b"secret"));
        assert!(!restore(new.path(), &[2; 32], &encrypted).unwrap());
        assert_eq!(fs_err::read_dir(new.path()).unwrap().count(), 0);
        assert!(restore(new.path(), &[1; 32], &encrypted).unwrap());
        for name in kept {
            assert_eq!(fs_err::read(new.path().join(name)).unwrap(), b"secret\ndone\n");
            assert_eq!(fs_err::metadata(new.path().join(name)).unwrap().mode() & 0o777, 0o600);
        }
        assert_eq!(fs_err::read(new.path().join(JOURNAL)).unwrap(), b"secret\n");
        assert!(lost.iter().all(|name| !new.path().join(name).exists()));
    }
}
