//! Each kind of storage system, with the same files and commands.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use muster_testkit::storage::{ACCESS_KEY, SECRET_KEY, StorageServer};
use muster_testkit::{HttpMock, SshHosts, assert_says, require_networks};

use crate::Lab;

/// Copies a tree to a folder of a system and back, changes it, and removes it.
pub(crate) fn exercise(lab: &Lab, url: &str) {
    lab.write_tree();
    if url.starts_with("dav:") || url.contains("rclone") {
        // rclone lists a line break as another character.
        lab.shell("mv tree/line* tree/line; find tree -exec touch -d 2021-01-01 {} +");
    }
    if url.starts_with("azblob:") {
        lab.shell("mv 'tree/ edges ' tree/edges");
    }
    let copy = |line: &str| {
        let report = lab.json(&format!("copy {line}"))["storage"].take();
        ["files", "unchanged", "deleted"].map(|key| report[key].as_u64().unwrap())
    };
    lab.json(&format!("data mkdir {url}"));
    assert_eq!(copy(&format!("tree {url}/")), [7, 0, 0]);
    assert_eq!(copy(&format!("tree {url}/tree")), [0, 7, 0]);
    assert_eq!(copy(&format!("{url}/tree {url}/twin")), [7, 0, 0]);
    assert_eq!(copy(&format!("{url}/tree {url}/twin")), [0, 7, 0]);
    assert_eq!(copy(&format!("{url}/twin back")), [7, 0, 0]);
    assert_eq!(copy(&format!("{url}/twin back")), [0, 7, 0]);
    lab.shell("diff -r tree back");
    assert_eq!(lab.json(&format!("data check tree {url}/twin"))["equal"], 7);
    assert_eq!(lab.muster(&format!("data cat {url}/tree/-n")).success().stdout, "-n");

    lab.shell("printf no >tree/-n; touch -d 2020-01-01 tree/-n; rm -r tree/sub tree/empty; touch tree/new.o");
    let differences = lab.muster(&format!("data check tree {url}/tree")).exits(1).stdout;
    assert_eq!(differences, "different -n\nextra     empty\nmissing   new.o\nextra     sub/large\n");
    let mirror = format!("--delete --exclude *.o --exclude /empty tree {url}/tree");
    let planned = lab.muster(&format!("copy --dry-run {mirror}")).success();
    assert_says(&planned, &format!("copy   {url}/tree/-n\n"));
    assert_says(&planned, &format!("delete {url}/tree/sub/large\n"));
    assert_eq!(copy(&mirror)[..2], [1, 4]);
    let listed = lab.muster(&format!("data ls -r {url}/tree")).success().stdout;
    assert!(listed.contains("empty") && !listed.contains("sub") && !listed.contains("new.o"), "{listed}");

    assert_says(&lab.muster(&format!("copy {url}/none .")).exits(1), "/none: no such file or folder");
    assert_says(&lab.muster(&format!("data rm {url}")).exits(64), "is not empty");
    lab.json(&format!("data rm -r --yes {url}"));
    lab.muster(&format!("data ls {url}")).exits(1);
    assert_eq!(lab.json("data transfer ls")["transfers"].as_array().unwrap().len(), 0);
}

#[test]
fn s3_explains_refusals() {
    let (lab, server) = (Lab::new(), StorageServer::s3());
    lab.sandbox.write("tree/file", "text");
    assert_says(&lab.muster(&format!("copy tree {}", server.s3_url("none/x"))).exits(1), "there is no bucket `none`");
    lab.shell("touch empty");
    assert_says(&lab.muster(&format!("copy empty {}", server.s3_url(""))).exits(1), "a file must be in a bucket");
    assert_says(&lab.muster(&format!("copy --exclude [a empty {}", server.s3_url("lab/"))).exits(64), "[a");
    let with = |variables: &str, line: &str| lab.shell(&format!("{variables} muster {line} 2>&1 || echo exit $?"));
    let refused = with("AWS_SECRET_ACCESS_KEY=wrong", &format!("data ls {}", server.s3_url("")));
    assert!(refused.contains("SignatureDoesNotMatch") && refused.ends_with("exit 77\n"), "{refused}");
    let endpoint = format!("AWS_ENDPOINT_URL=http://{} AWS_REQUEST_CHECKSUM_CALCULATION=when_required", server.address);
    lab.shell("touch tree/$'caf\\xe9'");
    with(&endpoint, "data mkdir s3://other");
    let partly = with(&endpoint, "copy tree s3://other");
    assert!(partly.contains("its name is not valid UTF-8") && partly.ends_with("1 missing\nexit 3\n"), "{partly}");
}

pub(crate) fn with_netrc() -> Lab {
    let lab = Lab::new();
    let file = lab.sandbox.write("netrc", &format!("machine 127.0.0.1 login {ACCESS_KEY} password {SECRET_KEY}\n"));
    Lab::of(lab.sandbox.with_variable("NETRC", file.display().to_string()))
}

#[test]
fn webdav_says_where_credentials_belong() {
    let server = StorageServer::web("webdav");
    assert_says(&Lab::new().muster(&format!("data ls dav://{}/", server.address)).exits(77), ".netrc");
}

#[test]
fn sftp_stores_files_and_reports_a_full_disk() {
    let hosts = SshHosts::new(1, 0);
    let (_inside, lab) = (hosts.enter(), Lab::new());
    let lab = Lab::of(lab.sandbox.with_variable("MUSTER_SSH_CONFIG", hosts.config().display().to_string()));
    exercise(&lab, "sftp://a1/~/lab");
    hosts.run("a1", "mkdir /small && mount -t tmpfs -o size=1m tmpfs /small");
    assert_says(&lab.muster("copy back/sub/large sftp://a1/small/").exits(1), "its disk is probably full");
    assert_eq!(hosts.run("a1", "ls -A /small"), "");
    assert_says(&lab.muster("data ls sftp://unknown@a1/").exits(77), "log-in refused");
}

#[test]
fn a_folder_of_a_web_server_is_downloaded_by_its_index_pages() {
    let (lab, server) = (with_netrc(), StorageServer::web("http"));
    lab.write_tree();
    lab.shell(&format!("rm tree/line*; cp -r tree {}", server.data().display()));
    assert_eq!(lab.json(&format!("copy http://{}/tree/ back", server.address))["storage"]["files"], 6);
    lab.shell("diff -r tree back");
    assert_eq!(lab.json(&format!("copy --delete http://{}/tree/ back", server.address))["storage"]["files"], 0);
    assert_eq!(lab.json(&format!("data ls http://{}/tree/sub", server.address))["entries"][0]["bytes"], crate::LARGE);
    assert_says(&lab.muster(&format!("copy tree http://{}/", server.address)).exits(64), "can only be read");
}

#[test]
fn a_server_that_is_overloaded_and_sends_no_ranges_is_waited_for() {
    let (lab, requests) = (Lab::new(), AtomicU32::new(0));
    let server = HttpMock::start("127.0.0.1:0", move |_| match requests.fetch_add(1, Ordering::Relaxed) {
        ..3 => (503, Vec::new()),
        _ => (200, b"content".to_vec()),
    });
    lab.json(&format!("copy {}/file?token=1 .", server.url()));
    assert_eq!(lab.shell("cat file"), "content");
    let url = server.url();
    drop(server);
    assert_says(&lab.muster(&format!("data cat {url}/file")).exits(69), "cannot connect");
}

#[test]
fn a_download_without_ranges_shows_what_has_arrived() {
    const HALF: usize = 200_000;
    let (lab, listener) = (Lab::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}/file", listener.local_addr().unwrap());
    let may_end = Arc::new(OnceLock::new());
    let gate = Arc::clone(&may_end);
    let answer = move |mut stream: TcpStream| -> std::io::Result<()> {
        let head: Vec<String> =
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", 2 * HALF)?;
        if head.first().is_some_and(|line| line.starts_with("GET")) {
            stream.write_all(&vec![b'a'; HALF])?;
            gate.wait();
            stream.write_all(&vec![b'b'; HALF])?;
        }
        Ok(())
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let answer = answer.clone();
            std::thread::spawn(move || answer(stream));
        }
    });

    lab.json(&format!("copy --background {url} ."));
    let transfer = lab.wait_for_a_part();
    assert!(transfer["counts"]["bytes"].as_u64() <= Some(HALF as u64), "{transfer}");
    may_end.set(()).unwrap();
    lab.script(&format!("muster data transfer wait {}; same 400000 $(wc -c <file)", transfer["id"]));
}

#[test]
fn every_file_that_has_failed_is_named() {
    Lab::new().script(
        r#"mkdir tree; (cd tree; seq 150 | sed s/^/unread-/ | xargs touch; chmod 0 unread-*; touch good)
        plain muster copy file://$PWD/tree copied >said 2>&1 && false
        same 150 "$(grep -o 'unread-[0-9]*' said | sort -u | wc -l)""#,
    );
}

#[test]
fn a_full_disk_of_this_machine_is_reported_and_nothing_is_left() {
    require_networks();
    let lab = Lab::new();
    lab.write_tree();
    let script =
        "mount -t tmpfs -o size=1m tmpfs small; muster copy file://$PWD/tree/sub/large small/ 2>&1; ls -A small";
    let output = lab.shell(&format!("mkdir small; unshare -m sh -c '{script}'"));
    assert!(output.contains("No space left") && output.ends_with("1 missing\n"), "{output}");
}
