//! Servers whose answers are incomplete, damaged or meant for somebody else, and objects that other clients have stored.

use std::sync::Arc;

use muster_testkit::storage::StorageServer;
use muster_testkit::{HttpMock, PATIENCE};
use parking_lot::Mutex;

use crate::contract::with_swift;
use crate::{LARGE, Lab, openssh};

/// `s3 PATH OPTIONS` sends a request, and `$URL` is the bucket `lab`.
fn with_bucket(lab: &Lab, server: &StorageServer, script: &str) {
    let curl = "curl -fsS --noproxy '*' --path-as-is --aws-sigv4 aws:amz:us-east-1:s3 -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY";
    let s3 =
        format!(r#"s3() {{ {curl} -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "http://{}/$@"; }}"#, server.address);
    lab.script(&format!("{s3}; URL={}; muster data mkdir $URL\n{script}", server.s3_url("lab")));
}

#[test]
fn a_notice_is_no_empty_folder() {
    let server = HttpMock::start("127.0.0.1:0", |_| (200, b"<p>Closed until Monday</p>".to_vec()));
    let host = server.url().replace("http://", "");
    Lab::new().script(&format!(
        "mkdir mirror; touch mirror/kept; export OS_STORAGE_URL=http://{host}/v1/a OS_AUTH_TOKEN=t
        for url in dav://{host}/a s3+http://{host}/a swift://a; do
          exits 1 muster copy --delete $url/b mirror; exits 1 muster copy mirror/kept $url/b; same kept $(ls mirror)
        done"
    ));
}

#[test]
fn webdav_may_omit_sizes_and_report_errors_with_207() {
    let seen = Arc::new(Mutex::new(String::new()));
    let login = Arc::clone(&seen);
    let server = HttpMock::start("127.0.0.1:0", move |request| {
        request.header("authorization").clone_into(&mut login.lock());
        let about =
            |text| (207, format!("<multistatus><response><href>/f</href>{text}</response></multistatus>").into());
        match request.method.as_str() {
            "PROPFIND" => about("<propstat><prop><resourcetype/></prop><status>HTTP/1.1 200 OK</status></propstat>"),
            "DELETE" => about("<status>HTTP/1.1 423 Locked</status>"),
            _ => (200, b"content".to_vec()),
        }
    });
    let url = server.url().replace("http", "dav");
    Lab::new().script(&format!(
        "echo machine 127.0.0.1 login Bearer password token >~/.netrc
        muster copy {url}/f .; same content $(cat f); exits 1 muster data rm {url}/f; says Locked"
    ));
    assert_eq!(*seen.lock(), "Bearer token");
}

#[test]
fn sftp_may_omit_all_attributes() {
    let lab = Lab::new();
    let filter = lab.sandbox.write("filter.py", include_str!("without_attributes.py"));
    lab.with_ssh(&format!("{} | python3 {}", openssh(""), filter.display())).script(
        "mkdir -p set/in; seq 20000 >set/in/file; muster copy set sftp://h/~/; ln -s .. ~/set/loop
        muster copy sftp://h/~/set back; diff -r set back",
    );
}

#[test]
fn a_refused_rename_and_a_removed_link_lose_nothing() {
    Lab::new().with_ssh(&openssh("-P posix-rename,rename")).script(
        "mkdir real; echo old >real/file; echo newer >file; ln -s real link
        exits 1 muster copy file sftp://h$PWD/real/
        for place in real/.. real/. sftp://h$PWD/real/../; do exits 64 muster data rm -r --yes $place; done
        muster data rm -r --yes sftp://h$PWD/link
        same 'file old' \"$(ls -A real) $(cat real/file)\"; test ! -L link",
    );
}

#[test]
fn names_that_the_target_takes_for_one_are_refused() {
    let server = format!("{} serve sftp --stdio --vfs-case-insensitive .", muster_testkit::storage::rclone().display());
    Lab::new().with_ssh(&server).script(
        "mkdir set; echo 1 >set/Notes; muster copy set sftp://h/; mv set/{N,n}otes
        exits 64 muster copy --delete set sftp://h/; says 'only in case'; test -s ~/set/Notes
        echo 2 >set/NOTES; exits 64 muster copy set sftp://h/new/; muster copy set file://$PWD/twin; diff -r set twin
        exits 64 muster copy set/* sftp://h/files/; says 'only in case'; test ! -e ~/files/notes",
    );
}

#[test]
fn a_file_is_not_deleted_under_another_unicode_form_of_its_name() {
    let lab = Lab::new();
    let filter = lab.sandbox.write("filter.py", include_str!("decomposing.py"));
    lab.with_ssh(&format!("python3 {} | {}", filter.display(), openssh(""))).script(
        "mkdir set; echo 1 >set/caf\u{e9}; muster copy set sftp://h/~/; same cafe\u{301} $(ls ~/set)
        exits 64 muster copy --delete set sftp://h/~/; says 'Unicode form'; same cafe\u{301} $(ls -A ~/set)",
    );
}

#[test]
fn a_link_to_what_cannot_be_read_is_an_error() {
    Lab::new().with_ssh(&openssh("")).script(
        "mkdir set shut copy; touch set/open shut/file copy/extra; ln -s ../shut/file set/link; chmod 0 shut
        for url in file:// sftp://h; do
          exits 3 plain muster copy --delete $url$PWD/set copy; says 'link: what this link leads to'; test -e copy/extra
        done
        plain muster data rm -r --yes sftp://h$PWD/set; chmod 700 shut; test ! -e set -a -e shut/file",
    );
}

#[test]
fn settings_of_s3_reach_a_server_that_allows_only_uploads() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let uploads = Arc::clone(&seen);
    let server = HttpMock::start("127.0.0.1:0", move |request| {
        let names =
            ["x-amz-storage-class", "x-amz-server-side-encryption-aws-kms-key-id", "x-amz-request-payer", "host"];
        uploads.lock().extend((request.method == "PUT").then(|| names.map(|name| request.header(name)).join(" ")));
        (403, Vec::new())
    });
    Lab::new().script(&format!(
        "export MUSTER_S3_{{STORAGE_CLASS=GLACIER,KMS_KEY=key,REQUESTER_PAYS=true,HOST_STYLE=true}} http_proxy={} no_proxy=
        touch file; exits 77 muster copy file s3+http://store.invalid/lab/",
        server.url()
    ));
    assert_eq!(*seen.lock(), ["GLACIER key requester lab.store.invalid"]);
}

#[test]
#[ignore = "soak long"]
fn objects_keep_their_metadata_and_their_names() {
    let script = r#"
        s3 lab/set -X PUT -d ''; s3 lab/set/a//b -X PUT -d double; s3 lab/set/end/ -X PUT -d slash
        s3 lab/set/page -X PUT -d text -H 'content-type: text/x-own' -H 'content-encoding: br' -H 'x-amz-meta-lab: 7'
        muster copy $URL/set ${URL/127.0.0.1/localhost}/twin
        same doubleslash $(s3 lab/twin/a//b; s3 lab/twin/end/); exits 0 s3 lab/twin/page -I; says x-own; says ': br'; says 'lab: 7'
        exits 3 muster copy $URL/set here; says 'end/: its name'; same text $(cat here/page)
        muster data rm -r --yes $URL/set; exits 1 muster data ls $URL/set
        touch -d '2017-01-02 03:04:05.6' logo.svg; muster copy logo.svg $URL/; muster copy $URL/logo.svg back
        exits 0 s3 lab/logo.svg -I; says image/svg; same "$(stat -c %y logo.svg)" "$(stat -c %y back)"
        exits 1 muster copy --dry-run logo.svg $URL-none/; says 'no bucket'
        s3 'lab/log?uploads=' -X POST; head -c 9M /dev/urandom >log; while sleep 0.01; do echo line; done >>log & trap "kill $!" EXIT
        muster copy log $URL/; muster copy $URL/log start; cmp -n $(stat -c %s start) log start"#;
    let server = StorageServer::swift();
    with_bucket(&Lab::new(), &server, script);
    assert_eq!(server.open_uploads(), 1, "the upload of another client stays");
}

#[test]
#[ignore = "soak long"]
fn damage_to_a_large_object_is_noticed_also_after_a_kill() {
    let (lab, server) = (Lab::new(), StorageServer::swift());
    lab.write("large", 1, LARGE);
    // One part that is larger than a request, so that the server does not notice the damage itself.
    with_bucket(
        &lab,
        &server,
        "s3 lab/whole -T large; muster copy large $URL/parts; exits 0 muster copy $URL/parts good; cmp large good; if says verified; then false; fi",
    );
    let line = format!("copy {} back", server.s3_url("lab/whole"));
    let damage =
        format!("echo wrong | dd conv=notrunc of=$(find {} -name '*.data' -size +15M)", server.data().display());
    for (change, code) in [(":", 0), (damage.as_str(), 1)] {
        lab.shell(&format!("rm -f back; {change}"));
        let copy = lab.start(&format!("{line} --bwlimit 4M"));
        lab.wait_for_a_part();
        copy.kill();
        let log = lab.start(&format!("{line} --verbose")).wait_within(PATIENCE).exits(code).stderr;
        assert!(if code == 0 { log.matches("method=GET").count() < 3 } else { log.contains("checksum") }, "{log}");
    }
    lab.script(&format!("test ! -e back; exits 1 muster data cat {}", server.s3_url("lab/whole")));
}

#[test]
#[ignore = "soak long"]
fn an_upload_whose_parts_disappear_as_it_completes_is_repeated() {
    let (lab, server) = (Lab::new(), StorageServer::swift());
    lab.write("large", 1, LARGE);
    let order = server.data().with_file_name("lose-segment");
    let script = "muster copy large $URL/; s3 lab/large | cmp - large";
    with_bucket(&lab, &server, &format!("touch {0}; {script}; test ! -e {0}", order.display()));
}

#[test]
fn swift_removes_only_segments_that_nothing_else_needs() {
    let server = StorageServer::swift();
    with_swift(&server).script(
        r#"sw() { curl -fsS --noproxy '*' -H "x-auth-token: $OS_AUTH_TOKEN" "$OS_STORAGE_URL/$@"; }
        head -c 9M /dev/urandom >large; touch small; sw lab -X PUT; muster copy large swift://lab/
        sw lab/link -X PUT -d '' -H 'x-symlink-target: lab/large'
        sw 'lab/twin?multipart-manifest=get' -X PUT -d '' -H 'x-copy-from: lab/large'
        muster copy small swift://lab/link; muster data rm swift://lab/twin; sw lab/large | cmp - large
        sw old -X PUT; sw lab -X POST -H 'x-versions-location: old'; muster copy small swift://lab/large
        sw "old/$(sw old)" | cmp - large

        sw dyn -X PUT; sw dyn_segments -X PUT; sw dyn_segments/in/f/1 -X PUT -d joined
        sw dyn/in/f -X PUT -d '' -H 'x-object-manifest: dyn_segments/in/f/'
        mkdir in; touch in/f; exits 1 muster data check in swift://dyn/in; muster copy swift://dyn/in in; same joined $(cat in/f)
        muster data rm swift://dyn/in/f; same '' "$(sw dyn_segments)""#,
    );
}

#[test]
fn data_avenue_stores_each_write_and_moves_nothing_onto_itself() {
    muster_testkit::require_networks();
    let network = muster_testkit::Network::new();
    let (_inside, lab, server) = (network.enter(), Lab::new(), StorageServer::s3());
    let controller = lab.serve(&["--dataavenue"]);
    let script = r#"
        login="{UserID:'$AWS_ACCESS_KEY_ID',UserPass:'$AWS_SECRET_ACCESS_KEY'}"; key=$(cat $XDG_STATE_HOME/muster/dataavenue/admin.key)
        call() { curl -fsS --noproxy '*' -H "x-key: $key" -H "x-credentials: $login" -H "x-uri: $1" "http://127.0.0.1:8080/dataavenue/rest/${@:2}"; }
        move() { muster data transfer wait $(call $1 transfers -d "{target:'$2',move:true,overwrite:true,credentials:$login}"); }
        for text in one two; do call $URL/in/f file -X PUT -d $text; done; alias=${URL/127.0.0.1/localhost}
        exits 1 move $URL/in/f $alias/in/; says overlaps; exits 1 move $URL/in/ $alias/; says overlaps
        move $URL/in/ $alias/out/; same two $(s3 lab/out/in/f); exits 1 muster data ls $URL/in"#;
    with_bucket(&lab, &server, script);
    controller.kill();
}

#[test]
#[ignore = "soak data"]
fn s3_of_rclone_sends_ranges_with_200_and_holds_no_empty_folders() {
    let (lab, address) = (Lab::new(), format!("127.0.0.1:{}", muster_testkit::free_port()));
    lab.write("set/large", 1, LARGE);
    lab.shell("mkdir -p served/lab set/hollow");
    let mut rclone = std::process::Command::new(muster_testkit::storage::program("rclone"));
    rclone.args(["serve", "s3", "--addr", &address]).arg(lab.sandbox.work().join("served"));
    let server = muster_testkit::Running::start(rclone);
    muster_testkit::wait_for("rclone", PATIENCE, || std::net::TcpStream::connect(&address).ok());
    lab.script(&format!(
        "for _ in 1 2; do muster copy set s3+http://{address}/lab/; done
        muster copy s3+http://{address}/lab/set back; cmp set/large back/large; test ! -f back/hollow"
    ));
    server.kill();
}
