//! Copies that nodes pass on to each other.

use muster_testkit::storage::{StorageServer, rclone, unpacked};
use muster_testkit::{PATIENCE, assert_says};
use muster_testkit::{count, figure, require_nodes, skipped, wait_for};
use serde_json::Value;

use crate::{LARGE, Lab};

/// Prints everything about a folder that a copy must keep.
const DESCRIBE: &str = r"find . -mindepth 1 -printf '%p %y %m %l\n' -type f -printf '%T@ ' -exec cksum {} \; | sort";

pub(crate) fn cluster(nodes: u32) -> Lab {
    require_nodes();
    let lab = Lab::new();
    lab.sandbox.write("cluster.yaml", &format!("cluster: data\ngroups: {{ n: {{ count: {nodes} }} }}\n"));
    lab.muster("up").success();
    lab
}

#[track_caller]
fn assert_same(lab: &Lab, folder: &str, nodes: &[&str]) {
    lab.sandbox.write("describe", DESCRIBE);
    for node in nodes {
        lab.shell(&format!(
            "diff <(cd {folder}; sh ../describe) <(muster exec {node} --cwd /srv/{folder} -- sh <describe) >&2"
        ));
    }
}

fn each(result: &Value, key: &str) -> Vec<u64> {
    result["nodes"].as_array().unwrap().iter().map(|node| node[key].as_u64().unwrap()).collect()
}

#[test]
fn only_differences_are_sent_and_the_options_of_rsync_work() {
    let lab = cluster(3);
    lab.write_tree();
    lab.shell("cd tree; touch $'caf\\xe9'; ln -s sub/large link; mkdir -m 750 hollow; chmod 751 empty");
    assert_eq!(each(&lab.json("copy tree *:/srv/"), "files"), [8; 3]);
    assert_same(&lab, "tree", &["n-1", "n-2", "n-3"]);
    assert_eq!(each(&lab.json("copy tree *:/srv/"), "unchanged"), [8; 3]);

    lab.shell("cd tree; { echo inserted; cat sub/large; } >new; mv new sub/large; rm link; rmdir hollow; touch a.o");
    lab.shell("muster exec '*' -- sh -c 'cd /srv/tree; touch own.o; rm empty; mkdir -p empty/in'");
    let mirror = "copy --delete --exclude *.o tree *:/srv/tree";
    let planned = lab.muster(&format!("{mirror} --dry-run")).success();
    assert_says(&planned, "copy   n-2:/srv/tree/sub/large\n");
    assert_says(&planned, "delete n-2:/srv/tree/link\n");
    let result = lab.json(mirror);
    assert!(each(&result, "received_bytes").iter().all(|bytes| (1..600_000).contains(bytes)), "{result}");
    assert_eq!(each(&result, "deleted"), [4; 3]);
    lab.shell("rm tree/a.o; muster exec '*' -- rm /srv/tree/own.o");
    assert_same(&lab, "tree", &["n-1", "n-3"]);

    lab.shell("muster exec n-2 -- sh -c 'mkdir /small && mount -t tmpfs -o size=1m tmpfs /small'");
    let full = lab.muster("copy tree/sub/large *:/small/").exits(3);
    assert!(full.stderr.contains("error: n-2: ") && full.stderr.contains("No space left"), "{full}");
    assert_eq!(lab.shell("muster exec n-2 -- ls -A /small; muster exec n-3 -- ls -A /small"), "large\n");
}

#[test]
fn nodes_get_chunks_from_each_other_and_continue_after_a_kill() {
    let lab = cluster(3);
    lab.write("tree/large", 1, LARGE);
    let copy = lab.start("copy --bwlimit 1M tree *:/srv/");
    let has_begun = || {
        lab.sandbox
            .muster(&["exec", "*", "--", "sh", "-c", "test $(cat /srv/tree/.muster-part-* | wc -c) -gt 1000000"])
            .code
            == 0
    };
    wait_for("a part on each node", PATIENCE, || has_begun().then_some(()));
    copy.kill();
    let sent =
        lab.shell("muster exec '*' -- cat /sys/class/net/eth0/statistics/tx_bytes | awk '$NF > 1000000' | wc -l");
    assert_eq!(sent, "2\n");
    lab.shell("muster exec '*' -- sh -c 'while pgrep -f copy-[h]elper; do sleep 0.1; done; ! test -e /srv/tree/large'");
    let result = lab.json("copy tree *:/srv/");
    assert!(each(&result, "received_bytes").iter().all(|bytes| *bytes < LARGE as u64 - 700_000), "{result}");
    assert_same(&lab, "tree", &["n-1", "n-2", "n-3"]);
}

#[test]
fn a_file_that_changes_during_the_copy_arrives_in_its_new_version() {
    let lab = cluster(2);
    lab.write("tree/large", 1, LARGE);
    let copy = lab.start("copy --bwlimit 4M tree *:/srv/");
    wait_for("the first chunk", PATIENCE, || (lab.muster("exec * -- test -d /srv/tree").code == 0).then_some(()));
    lab.shell("echo changed | dd of=tree/large bs=1M seek=16 conv=notrunc status=none");
    copy.wait_within(PATIENCE).success();
    assert_same(&lab, "tree", &["n-1", "n-2"]);
}

#[test]
#[ignore = "soak long"]
fn files_go_from_a_url_to_nodes_and_back() {
    let (lab, server) = (cluster(2), StorageServer::s3());
    let url = server.s3_url("lab");
    lab.shell(&format!(
        "echo text >note; muster data mkdir {url}; muster copy note {url}/; muster copy {url}/note '*:/srv/'"
    ));
    lab.json(&format!("copy *:/srv/note {url}/all"));
    assert_eq!(lab.shell(&format!("muster data cat {url}/all/n-2/note; ls $XDG_CACHE_HOME/muster/copies")), "text\n");

    // A link is resolved on its node, and only what a node lacks is downloaded.
    lab.shell(&format!("muster exec n-1 -- ln -s /etc/hostname /srv/name; muster copy n-1:/srv {url}/srv"));
    assert_eq!(lab.shell(&format!("muster data cat {url}/srv/name")), "n-1\n");
    let downloads = |flags| lab.json(&format!("copy {flags} {url}/srv *:/srv/mirror"))["storage"]["files"].take();
    assert_eq!(["--dry-run", "--delete", "--delete"].map(downloads), [0, 2, 0]);
    lab.shell("muster exec n-2 -- rm /srv/mirror/name");
    assert_eq!(downloads("--parallel=1"), 1);
}

#[test]
fn names_that_a_node_takes_for_one_are_refused() {
    if !std::path::Path::new("/dev/fuse").exists() {
        skipped("this machine has no /dev/fuse");
    }
    let tools = unpacked("").join(if unpacked("").join("bin/fusermount3").exists() { "bin" } else { "../bin" });
    cluster(1).script(&format!(
        r#"there() {{ muster exec n-1 --cwd /srv -- sh -ec "$1"; }}
        muster copy {} {}/fusermount3 n-1:/srv/bin/
        there 'ln -s fusermount3 bin/fusermount; mkdir -p real set/in
          PATH=/srv/bin:$PATH setsid -f rclone mount --vfs-case-insensitive --vfs-cache-mode writes real set/in >log 2>&1
          for _ in $(seq 600); do mountpoint -q set/in && exit; sleep 0.1; done; cat log >&2; false'
        mkdir -p set/in; echo 1 | tee set/{{A,a}} >set/in/Notes; muster copy set n-1:/srv/; mv set/in/{{N,n}}otes
        exits 1 muster copy --delete set n-1:/srv/; says 'only in case'
        echo 2 >set/in/NOTES; exits 1 muster copy set n-1:/srv/; says 'only in case'
        exits 1 muster copy set/in/* n-1:/srv/set/in/; says 'only in case'
        same 'Notes 1' "$(there 'ls -A set/in; cat set/in/Notes' | xargs)""#,
        rclone().display(),
        tools.display()
    ));
}

#[test]
#[ignore = "soak data"]
fn many_files_are_copied() {
    let (lab, server, files) = (cluster(2), StorageServer::s3(), count(1200, 100_000));
    for number in 0..files {
        lab.sandbox.write(&format!("many/{}/{number}", number % 100), &number.to_string());
    }
    let run = |line: &str| lab.start(&format!("--json copy {line}")).wait_within(6 * PATIENCE).success();
    figure("files", files);
    figure("to-two-nodes-s", run("many *:/srv/").elapsed.as_secs());
    assert_eq!(each(&run("many *:/srv/").json(), "unchanged"), [files; 2]);
    lab.json(&format!("data mkdir {}", server.s3_url("lab")));
    figure("to-s3-s", run(&format!("many {}", server.s3_url("lab"))).elapsed.as_secs());
    assert_eq!(
        lab.json(&format!("data ls -r {}", server.s3_url("lab")))["entries"].as_array().unwrap().len() as u64,
        files
    );
}
