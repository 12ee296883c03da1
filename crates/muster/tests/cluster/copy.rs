//! `muster copy` between this machine and nodes.

use muster_testkit::{Sandbox, program, require_nodes};

#[test]
fn files_and_folders_reach_nodes_and_come_back() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let file = sandbox.write("cluster.yaml", "cluster: files\ngroups: { web: { count: 2 } }\n");
    sandbox.muster(&["up", "--yes", file.to_str().unwrap()]).success();
    sandbox.write("site/index.html", "first");
    sandbox.write("site/a b/it's.txt", "quoted");
    sandbox.write("one.conf", "one");

    // A path is that of the copy, also when it is there already; with a slash it is the folder.
    for _ in 0..2 {
        sandbox.muster(&["copy", "site", "@web:/srv/www"]).success();
    }
    sandbox.muster(&["copy", "one.conf", "site/index.html", "web-1:/srv/www"]).success();
    let list = "cd /srv/www && find . -type f | sort; cat \"a b/it's.txt\"; ls -A /srv";
    let seen = sandbox.muster(&["exec", "web-1", "--", "sh", "-c", list]).success().stdout;
    assert_eq!(seen, "./a b/it's.txt\n./index.html\n./one.conf\nquotedwww\n");
    let sent = sandbox.muster(&["copy", "--json", "one.conf", "files:*:/tmp/new/"]).success().json();
    assert_eq!((&sent["nodes"][1]["node"], &sent["nodes"][1]["bytes"]), (&"web-2".into(), &3.into()), "{sent}");

    // One node, and several.
    sandbox.muster(&["exec", "web-2", "--", "sh", "-c", "echo changed >/srv/www/index.html"]).success();
    sandbox.muster(&["copy", "web-1:/srv/www", "back"]).success();
    let read = |path: &str| fs_err::read_to_string(sandbox.work().join(path)).unwrap();
    assert_eq!(read("back/a b/it's.txt"), "quoted");
    sandbox.muster(&["copy", "@web:/srv/www/index.html", "all"]).success();
    assert_eq!((read("all/web-1/index.html"), read("all/web-2/index.html")), ("first".into(), "changed\n".into()));

    // Failures are reported for each node, and change nothing.
    let partly = sandbox.muster(&["copy", "@web:/srv/www/one.conf", "half"]).exits(3);
    assert!(partly.stderr.contains("web-2: /srv/www/one.conf: no such file or folder"), "{partly}");
    assert_eq!(read("half/web-1/one.conf"), "one");
    let full = sandbox.muster(&["copy", "one.conf", "web-1:/proc/none/"]).exits(1);
    assert!(full.stderr.contains("error: web-1: ") && full.stderr.contains("/proc/none"), "{full}");
    sandbox.muster(&["copy", "one.conf", "two.conf"]).exits(64);
    sandbox.muster(&["copy", "web-1:/etc/hosts", "web-2:/tmp/"]).exits(64);
}
