//! The `ec2` command lines and the Python example in the README of sirikata-cluster.

use muster_testkit::ec2::Resource;
use muster_testkit::guide::{assert_lines, shell};
use muster_testkit::{Output, PATIENCE};

use crate::User;

const EXAMPLE: &str = "import muster.sirikata as cluster, os.path
cluster.util.config.env()
ng = cluster.ec2.NodeGroup('mycluster')
ng.add_service('space', 'any', [os.path.join(ng.sirikata_path(), 'bin', 'space')])
";

fn script(user: &User, line: &str) -> Output {
    shell(&user.sandbox, &format!("./sirikata-cluster.py {line}")).wait_within(PATIENCE)
}

#[test]
#[ignore = "soak long"]
fn the_readme_of_sirikata_cluster_works() {
    let user = User::with_image();
    let (sandbox, run) = (&user.sandbox, |line: &str| script(&user, line).success());
    sandbox.muster(&["compat", "setup-links", ".", "sirikata-cluster.py"]).success();
    sandbox.write("installed/bin/space", "#!/bin/sh\nid -un >space.out\nexec sleep 1000\n");
    shell(sandbox, "mkdir installed/lib installed/share; chmod +x installed/bin/space").wait().success();
    assert_lines(&run("puppet master config --yes"), "not needed");
    assert_lines(&run("puppet slaves restart"), "not needed");
    run("sirikata package installed");
    run("ec2 sirikata package installed");
    for _ in 0..2 {
        run("ec2 security create sirikata-cluster 'Cluster deployment of Sirikata'");
    }
    let is_shared = |found: &Resource| found.get("groupName") == "sirikata-cluster";
    let group = user.cloud.model().resources.iter().find(|found| is_shared(found)).cloned().unwrap();
    assert!(group.rules.len() == 4 && group.rules.iter().any(|rule| rule.contains("10000")), "{group:?}");

    run(
        "ec2 create mycluster 2 puppet.example.org laptop --instance-type=t3.medium --group=sirikata-cluster --ami=ami-agent",
    );
    assert_eq!(user.cloud.model().instances().count(), 0);
    run("ec2 nodes boot mycluster");
    assert_eq!(user.instance("node-1").request.get("SecurityGroupId.1"), group.id);
    assert_eq!(run("ec2 node ssh mycluster 1 --pem=key.pem 'id -un; ls ~/sirikata/bin'").stdout, "ubuntu\nspace\n");
    assert_eq!(run("ec2 node ssh mycluster 1 <<<'id -un'").stdout, "ubuntu\n");
    assert_lines(&run("ec2 fix corosync mycluster --pem=key.pem"), "not needed");
    run("ec2 sync sirikata installed/sirikata.tar.bz2 --notify-puppets=mycluster");
    run("ec2 sync files mycluster all local:installed/bin/space remote:copy");
    assert_eq!(run("ec2 ssh mycluster ls /home/ubuntu/copy").stdout.lines().count(), 2);
    assert_lines(&script(&user, "ec2 destroy mycluster").exits(1), "terminate them");

    sandbox.write("example.py", EXAMPLE);
    let package = concat!(env!("CARGO_MANIFEST_DIR"), "/../../python");
    assert_lines(&shell(sandbox, &format!("PYTHONPATH={package} python3 -B example.py")).wait().success(), "runs on");
    run("ec2 service status mycluster space");
    assert_lines(&run("ec2 ssh mycluster cat /home/ubuntu/space.out"), "ubuntu");
    run("ec2 remove all services mycluster");
    script(&user, "ec2 service status mycluster space").exits(64);
    run("ec2 nodes terminate mycluster");

    run("ec2 nodes request spot instances mycluster 0.01");
    assert_eq!(user.instance("node-2").request.get("InstanceMarketOptions.SpotOptions.MaxPrice"), "0.01");
    assert_lines(&run("ec2 nodes import mycluster"), "not needed");
    run(&format!("ec2 nodes import mycluster {}", user.instance("node-1").id));
    script(&user, "ec2 nodes import mycluster i-4567899 i-9876544").exits(64);
    run("ec2 nodes terminate mycluster");
    run("ec2 destroy mycluster");
    assert!(!sandbox.work().join(".cluster-config-mycluster.yaml").exists());
    user.cloud.model().resources.retain(|found| !is_shared(found));
    user.assert_nothing_left();
}
