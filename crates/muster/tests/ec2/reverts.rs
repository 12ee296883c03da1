//! The open ports of a machine after its rollout was reverted.

use crate::User;

#[test]
fn only_what_both_versions_admit_stays_open() {
    let user = User::with_image();
    let file = |open: &str, command: &str| {
        let groups = format!("{{ web: {{ cloud_init: {{ runcmd: [{command}] }} }} }}");
        user.file(&format!("edition: 2027\nec2: {{ open: {{ {open} }} }}\ngroups: {groups}"));
    };
    file("443: 192.0.2.0/25, 25: 192.0.2.0/25", "");
    user.muster("up --yes").success();

    file("443: 192.0.2.0/24, 5432: 192.0.2.0/24", "exit 1");
    let failed = user.muster("up --yes");
    assert!(failed.to_string().contains("removed from `open` stays closed"), "{failed}");

    let launch = user.instance("web-1").request;
    let resources = user.cloud.model().resources.clone();
    let groups = resources.iter().filter(|found| launch.security_groups().contains(&found.id.as_str()));
    let open: Vec<_> = groups.flat_map(|group| &group.rules).filter(|rule| rule.contains("192.0.2.0/")).collect();
    assert!(matches!(open[..], [rule] if rule.contains(">443<") && rule.contains("/25")), "{open:?}");

    user.muster("down --yes").success();
    user.assert_nothing_left();
}
