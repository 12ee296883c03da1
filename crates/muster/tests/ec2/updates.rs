//! Warnings of plans, encrypted volumes, and settings that change without new machines.

use muster_testkit::ec2::Resource;
use muster_testkit::guide::assert_lines;
use muster_testkit::{CloudMachines, Sandbox, install_released, replace_program};

use crate::{User, new_sandbox};

const FOREIGN: &str = "vol-foreign";

/// Returns the id of the instance's own volume.
fn attach_foreign_volume(user: &User, instance: &str) -> String {
    let mut model = user.cloud.model();
    let is_own = |found: &&Resource| found.kind == "volume" && found.get("instanceId") == instance;
    let own = model.resources.iter().find(is_own).unwrap().id.clone();
    let mut foreign = Resource::given("volume", FOREIGN, &[]);
    foreign.tags.extend(["team", "old"].map(|key| (key.to_owned(), "theirs".to_owned())));
    model.resources.push(foreign);
    let disks = [own.as_str(), FOREIGN].map(|id| format!("<item><ebs><volumeId>{id}</volumeId></ebs></item>"));
    model.find(instance).unwrap().set("blockDeviceMapping", &disks.concat());
    own
}

#[test]
fn plans_warn_of_files_that_cannot_work_or_cost_more() {
    let user = User::new();
    let table = |target: &str| {
        let route = format!("<destinationCidrBlock>0.0.0.0/0</destinationCidrBlock>{target}");
        let fields = [("vpcId", "vpc-1"), ("associationSet/item/main", "true"), ("routeSet/item", route.as_str())];
        Resource::given("route-table", "rtb-1", &fields)
    };
    let arm = Resource::given("type", "t4g.small", &[("processorInfo/supportedArchitectures/item", "arm64")]);
    user.cloud.model().resources.extend([arm, table("<gatewayId>igw-1</gatewayId>")]);
    let private = "ec2: { public_ip: false, cpu_credits: standard }\ngroups: { head: { recipe: slurm/head } }";
    for (file, warning) in [
        (private, "no route leads to a NAT"),
        ("ec2: { image: 'amazon/al2023-ami-2023*' }\ngroups: { head: { recipe: slurm/head } }", "tested on debian-12"),
        ("expires: 8h\nec2: { tags: { Cost Center: '7' } }\ngroups: { web: }", "refuses the tag key `Cost"),
        ("groups: { db: { ec2: { public_ip: false } }, web: { needs: [db] } }", "db must be ready before web"),
        ("ec2: { instance_type: [t3.small, t4g.small] }\ngroups: { web: }", "t4g.small no agent for aarch64"),
        ("groups: { web: }", "t3.small has unlimited CPU credits"),
        ("ec2: { region: eu central }\ngroups: { web: }", "`eu central` is not the name of a region"),
    ] {
        user.file(file);
        assert_lines(&user.muster("plan"), warning);
    }
    *user.cloud.model().resources.last_mut().unwrap() = table("<natGatewayId>nat-1</natGatewayId>");
    user.file(private);
    let plan = user.muster("plan");
    assert!(
        plan.stdout.contains("head-1") && !plan.stderr.contains("NAT") && !plan.stderr.contains("credits"),
        "{plan}"
    );
}

#[test]
fn tags_credits_and_open_ports_change_on_the_same_encrypted_machine() {
    let user = User::with_image();
    let file = |settings: &str| user.file(&format!("groups: {{ web: {{ ec2: {{ {settings} }} }}, db: }}"));
    let is_open = |node: &str, port: &str| {
        let (launch, model) = (user.instance(node).request, user.cloud.model());
        let groups = model.resources.iter().filter(|found| launch.security_groups().contains(&found.id.as_str()));
        groups.flat_map(|group| &group.rules).any(|rule| rule.contains("192.0.2.0/24") && rule.contains(port))
    };
    file("tags: { team: a, old: b }, open: { 443: 192.0.2.0/24 }");
    user.muster("up --yes").success();
    let first = user.instance("web-1");
    assert_eq!(first.request.get("BlockDeviceMapping.1.Ebs.Encrypted"), "true");
    assert!(is_open("web-1", ">443<") && !is_open("db-1", ">443<"));
    let own = attach_foreign_volume(&user, &first.id);

    file("tags: { team: c }, open: { 53/udp: 192.0.2.0/24 }, cpu_credits: standard, encrypted: false");
    assert_lines(&user.muster("plan"), "web-1 team=c; old; standard; UDP 53");
    user.muster("up --yes").success();
    let changed = user.instance("web-1");
    assert_eq!((&changed.id, changed.get("cpuCredits")), (&first.id, "standard"));
    assert!(changed.tags["team"] == "c" && !changed.tags.contains_key("old"), "{:?}", changed.tags);
    let tags = |id: &str| user.cloud.model().find(id).unwrap().tags.clone();
    assert_eq!([&tags(&own)["team"], &tags(FOREIGN)["team"], &tags(FOREIGN)["old"]], ["c", "theirs", "theirs"]);
    assert!(is_open("web-1", ">53<") && !is_open("web-1", ">443<"));
    user.muster("plan --detailed-exitcode").success();
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
fn security_groups_have_a_condition_and_are_in_the_preview_of_down() {
    let user = User::with_image();
    user.file("groups: { web: { ec2: { open: { 443: 192.0.2.0/24 } } } }");
    user.muster("up --yes").success();
    let state = |code| {
        let status = user.muster("status --json").exits(code).json();
        status["conditions"].as_array().unwrap().iter().find(|found| found["kind"] == "firewall").unwrap()["state"]
            .clone()
    };
    assert_eq!(state(0), "healthy");
    let preview = user.muster("down --dry-run").success();
    assert_lines(&preview, "the security group is deleted; it allows TCP 443 from 192.0.2.0/24");
    assert_lines(&preview, "remove network ec2:");

    for group in &mut user.cloud.model().resources {
        group.rules.retain(|rule| !rule.contains(">443<"));
    }
    assert_eq!(state(0), "warning");
    // `explain` does not read the groups, and shows the last result.
    assert_lines(&user.muster("explain firewall/ec2"), "has no rule for TCP 443 from 192.0.2.0/24");

    user.cloud.model().forbidden.insert("DescribeSecurityGroups");
    assert_eq!(state(3), "unknown");
    assert_lines(&user.muster("down --dry-run").success(), "remove firewall ec2/*: cannot be listed:");
    user.cloud.model().forbidden.clear();

    user.muster("up --yes").success();
    assert_eq!(state(0), "healthy");
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak ec2"]
fn tagged_machines_of_the_released_version_are_kept() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = install_released(folder.path());
    let user = User::of(Sandbox::new(&program), CloudMachines::new());
    user.cloud.add_image_with_agent(&program);
    let file = |all: &str, own: &str| {
        user.file(&format!("ec2: {{ tags: {{ {all} }} }}\ngroups: {{ web:, db: {{ ec2: {{ tags: {{ {own} }} }} }} }}"));
    };
    let ids = || user.cloud.model().instances().map(|found| found.id.clone()).collect::<Vec<_>>();
    file("team: a, cost: 7", "role: db");
    user.muster("up --yes").success();
    let first = ids();

    replace_program(new_sandbox().program(), &program);
    assert_lines(&user.muster("plan --detailed-exitcode").success(), "Nothing to do:");
    // The second change finds the machines with today's hashes.
    for team in ["b", "c"] {
        file(&format!("team: {team}, site: north"), "role: store");
        assert_lines(&user.muster("plan").success(), &format!("web-1 team={team}"));
        user.muster("up --yes").success();
        let tags = user.instance("db-1").tags;
        assert_eq!([&tags["team"], &tags["site"], &tags["role"]], [team, "north", "store"]);
        assert_eq!(ids(), first);
        assert_lines(&user.muster("plan --detailed-exitcode").success(), "Nothing to do:");
    }
    user.muster("down --yes").success();
    user.assert_nothing_left();
}

#[test]
fn prune_keeps_the_images_of_colleagues_and_sweep_names_its_region() {
    let user = User::new();
    user.muster("image build --provider ec2").success();
    let colleague = new_sandbox();
    user.cloud.configure(&colleague);
    assert_lines(&colleague.muster(&["image", "prune", "--provider", "ec2", "--yes"]).success(), "0 images removed");
    assert_lines(&user.muster("state sweep --provider ec2 --dry-run").success(), "searched the region test-1;");
    assert_lines(&user.muster("image prune --provider ec2"), "unused: (debian-12");
    user.muster("image prune --provider ec2 --yes").success();
    user.assert_nothing_left();
}
