//! Files on their way to hosts.

use muster_ssh::{Payload, Problem, RemoteFile, Target};
use muster_types::Redacted;

use crate::{Lab, user};

#[tokio::test]
async fn a_file_travels_once() {
    let place = Lab::new(1, 0);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    let content: Vec<u8> = (0..1_500_000u32).flat_map(|number| (number / 7).to_le_bytes()).collect();
    fs_err::write(&file, &content).unwrap();
    let payload = Payload::of_file(&file).await.unwrap();
    let to = RemoteFile { path: "/srv/it's a folder/file".to_owned(), mode: 0o750 };
    let session = place.client.connect(&user("asked", "a1")).await.unwrap();
    let password = Redacted::new(place.hosts.password().to_owned());
    let root = session.as_root(Some(&password)).await.unwrap();
    assert!(root.send(&payload, &to).await.unwrap());
    let there =
        place.hosts.run("a1", "cd '/srv/it'\"'\"'s a folder'; stat -c '%a %U %s' *; sha256sum <file; ls -A | wc -l");
    assert_eq!(there, format!("750 root 6000000\n{}  -\n1\n", payload.sha256()));
    assert!(!root.send(&payload, &to).await.unwrap());

    // Changed on the host: it is put right.
    place.hosts.run("a1", "echo >>'/srv/it'\"'\"'s a folder/file'");
    assert!(root.send(&payload, &to).await.unwrap());
}

#[tokio::test]
async fn a_file_system_of_unknown_size_is_not_full() {
    let place = Lab::new(1, 0);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs_err::write(&file, "text").unwrap();
    let payload = Payload::of_file(file.path()).await.unwrap();
    let session = place.client.connect(&Target::new("a1")).await.unwrap();
    place.hosts.run("a1", "mkdir /memory; mount -t ramfs memory /memory");

    session.send(&payload, &RemoteFile { path: "/memory/file".to_owned(), mode: 0o600 }).await.unwrap();
    assert_eq!(place.hosts.run("a1", "cat /memory/file"), "text");
}

#[tokio::test]
async fn disks_that_are_full_or_read_only_are_named() {
    let place = Lab::new(1, 0);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs_err::write(&file, vec![7; 3 << 20]).unwrap();
    let payload = Payload::of_file(&file).await.unwrap();
    let session = place.client.connect(&Target::new("a1")).await.unwrap();
    // In the namespace of the first process: each log-in would see it, since sshd stays in that.
    place
        .hosts
        .run("a1", "mkdir /full /fixed; mount -t tmpfs -o size=1M full /full; mount -t tmpfs -o ro fixed /fixed");
    for (path, problem, words) in
        [("/full/file", Problem::DiskFull, "MB are free"), ("/fixed/x/f", Problem::ReadOnly, "")]
    {
        let error = session.send(&payload, &RemoteFile { path: path.to_owned(), mode: 0o600 }).await.unwrap_err();
        assert_eq!(error.problem, problem, "{error}");
        assert!(error.to_string().contains(words), "{error}");
    }
    assert_eq!(place.hosts.run("a1", "ls -A /full /fixed | wc -w"), "2\n");
}
