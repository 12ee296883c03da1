//! The content of images, and when they can be removed.

use muster_testkit::{Package, Repository, require_nodes, scenarios};

use crate::{Images, base, build, listed, new_sandbox, run};

/// Changes the base image in every way that a layer must record.
const CHANGES: &str = "set -e\n\
    rm -r /usr/share/doc/adduser\n\
    rm -r /etc/skel\nmkdir /etc/skel\necho new > /etc/skel/new\n\
    rm /etc/issue.net\n\
    ln /usr/lib/muster-tests/muster-changes /usr/lib/muster-tests/twin\n\
    cp /bin/true /usr/lib/muster-tests/able\nsetcap cap_net_raw+ep /usr/lib/muster-tests/able\n\
    useradd --system muster-tester\ninstall -o muster-tester -m 0640 /dev/null /etc/owned\n\
    invoke-rc.d ssh restart\n\
    update-alternatives --install /usr/bin/muster-tool muster-tool /usr/lib/muster-tests/able 1 \
    --slave /usr/share/man/man1/muster-tool.1.gz muster-tool.1.gz /usr/lib/muster-tests/twin\n\
    test -c /dev/null\ntest -d /proc/self\n";

const FILE: &str = "cluster: layered\ngroups:\n  a:\n    image: debian-12\n    local: { init: agent }\n    \
                    cloud_init: { packages: [muster-changes] }\n";

scenarios! {
    "layers.scenarios.md":
    nothing_is_made_for_the_machine_s_own_programs,
}

#[test]
fn a_layer_holds_all_that_its_packages_changed() {
    require_nodes();
    let images = Images::with_base(&base(&new_sandbox()));
    let sandbox = images.sandbox();
    let repository = Repository::new();
    repository.add("muster-changes", &Package { script: CHANGES, ..Package::default() });
    let file = sandbox.write("cluster.yaml", FILE);
    let built = run(build(&sandbox, &repository, &["-f", file.to_str().unwrap(), "--json"])).success().json();
    let id = built["images"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!(built["images"][0]["packages"][0], "muster-changes", "{built}");

    // The same image already exists, even if the arguments have another order and no server is available.
    let again = sandbox.muster(&["image", "build", "debian-12", "--with", "muster-changes", "--json"]).success();
    assert_eq!(again.json()["images"][0]["id"], id.as_str(), "{again}");

    sandbox.muster(&["up", "cluster.yaml", "--yes"]).success();
    let check = "ls -d /usr/share/doc/adduser /etc/issue.net /etc/skel/.bashrc /usr/sbin/policy-rc.d 2>&1 | grep -c 'No such'; \
                 cat /etc/skel/new; stat -c %h /usr/lib/muster-tests/twin; getcap /usr/lib/muster-tests/able; \
                 readlink -f /usr/share/man/man1/muster-tool.1.gz; stat -c '%U %a' /etc/owned; dpkg -s muster-changes | grep ^Status; cat /etc/resolv.conf; \
                 ls /etc/ssh/ssh_host_* /etc/cloud 2>/dev/null; wc -c < /etc/machine-id; ls /var/lib/apt/lists | wc -l";
    let output = sandbox.muster(&["exec", "a-1", "--", "sh", "-c", check]).success();
    let expected = "4\nnew\n2\n/usr/lib/muster-tests/able cap_net_raw=ep\n/usr/lib/muster-tests/twin\nmuster-tester 640\nStatus: install ok installed\n0\n0\n";
    assert_eq!(output.stdout, expected, "{output}");

    let image = listed(&sandbox, &id).unwrap();
    assert_eq!(image["used_by"], serde_json::json!(["layered:a-1"]));
    let refused = sandbox.muster(&["image", "rm", &id]).exits(1);
    assert!(refused.stderr.contains("is needed by layered:a-1"), "{refused}");
    sandbox.muster(&["down", "layered", "--yes"]).success();
    sandbox.muster(&["image", "rm", &id[..8]]).success();
    assert_eq!(listed(&sandbox, &id), None);
}
