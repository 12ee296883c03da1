//! The open ports of a machine in a rollout, and after its revert.

use crate::User;

#[test]
fn open_ports_follow_the_version_that_the_node_has() {
    let user = User::with_image();
    let file = |open: &str, command: &str| {
        let groups = format!("{{ web: {{ cloud_init: {{ runcmd: [{command}] }} }} }}");
        user.file(&format!("ec2: {{ open: {{ {open} }} }}\ngroups: {groups}"));
    };
    file("443: 192.0.2.0/24, 25: 192.0.2.0/24", "");
    user.muster("up --yes").success();

    file("443: 192.0.2.0/24, 5432: 192.0.2.0/24", "exit 1");
    let failed = user.muster("up --yes");
    assert!(failed.to_string().contains("was not applied"), "{failed}");
    assert_eq!(open_ports(&user), [25, 443]);

    file("443: 192.0.2.0/24, 5432: 192.0.2.0/24", "sleep 3");
    std::thread::scope(|scope| {
        scope.spawn(|| user.muster("up --yes").success());
        let has_both = || (open_ports(&user) == [25, 443, 5432]).then_some(());
        muster_testkit::wait_for("the ports of both versions", muster_testkit::PATIENCE, has_both);
    });
    assert_eq!(open_ports(&user), [443, 5432]);

    user.muster("down --yes").success();
    user.assert_nothing_left();
}

fn open_ports(user: &User) -> Vec<u16> {
    let launch = user.instance("web-1").request;
    let resources = user.cloud.model().resources.clone();
    let groups = resources.iter().filter(|found| launch.security_groups().contains(&found.id.as_str()));
    let rules: Vec<_> = groups.flat_map(|group| &group.rules).filter(|rule| rule.contains("192.0.2.0/")).collect();
    [25, 443, 5432].into_iter().filter(|port| rules.iter().any(|rule| rule.contains(&format!(">{port}<")))).collect()
}
