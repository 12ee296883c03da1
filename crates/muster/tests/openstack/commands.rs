//! Operates clusters with the real program, and compares the cloud's resources after each command.

use std::process::Command;

use muster_testkit::{CloudMachines, Sandbox, count, figure, guide};

use crate::site::{IMAGE, Site, program};

const PASSWORD: &str = "member-password";

const CLUSTER: &str = "
cluster: demo
provider: openstack
openstack: { image: debian-12, allow_from: 10.91.0.1 }
groups:
  head: { size: m1.medium, openstack: { volume_size: 10G, availability_zone: nova } }
  worker: { count: 1..20, openstack: { floating_ip: false } }
";

/// One test, because the real services take minutes to start.
#[test]
fn clusters_are_built_changed_and_removed() {
    let machines = CloudMachines::new();
    let is_soak = count(false, true);
    if is_soak {
        machines.use_debian(&Sandbox::new(program()).with_images());
    } else {
        machines.image_with_program(IMAGE, &program());
    }
    let site = Site::start(machines);
    let auth = format!("auth_url: '{}', username: member, password: {PASSWORD}, project_name: research", site.auth_url);
    site.sandbox.write("clouds.yaml", &format!("clouds: {{ test: {{ auth: {{ {auth} }} }} }}"));
    site.sandbox.write("cluster.yaml", CLUSTER);
    muster_testkit::recovery::survives_the_loss_of_its_state(&site.sandbox);
    assert_eq!(site.counts(), [0; 5]);
    site.sandbox.use_state_home("state");
    life_of_a_cluster(&site);
    files_of_occopus(&site);
    sweep_without_state(&site);
    if is_soak {
        let page =
            fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/openstack.md")).unwrap();
        // These machines have no kernel of their own, and no packages for shared folders.
        let page = page.replace("\ngroups:\n", "\nvars: { homes: local }\ngroups:\n");
        guide::run(&site.sandbox, &page.replace("https://keystone.example.org:5000", &site.auth_url));
        assert_eq!(site.counts(), [0; 5]);
        figure("services", "Keystone 30, Nova 34, Neutron 29, Glance 33, Cinder 29");
    }
}

fn life_of_a_cluster(site: &Site) {
    let file = site.sandbox.write("cluster.yaml", CLUSTER);
    site.muster("up --yes").success();
    assert_eq!(site.counts(), [2, 2, 1, 1, 1]);
    site.muster("plan --detailed-exitcode").success();
    assert_no_password(site);

    let refused = site.muster("scale worker=10");
    assert!(refused.stderr.contains("servers: 9 needed, 8 of 10 free"), "{refused}");
    site.muster("scale worker=2").success();
    assert_eq!(site.counts(), [3, 3, 1, 1, 1]);
    site.muster("scale worker=1 --yes").success();

    site.muster("exec head-1,worker-1 -- touch /marker").success();
    for command in
        ["stop", "start", "node reboot worker-1", "exec head-1 -- test -e /marker", "node replace head-1 --yes"]
    {
        site.muster(command).success();
    }
    site.muster("exec head-1 -- test ! -e /marker").success();
    site.muster("exec worker-1 -- test -e /marker").success();
    assert_eq!(site.counts(), [2, 2, 1, 1, 1]);

    site.muster("down --yes").success();
    assert_eq!(site.counts(), [0; 5]);
    fs_err::remove_file(file).unwrap();
}

fn files_of_occopus(site: &Site) {
    let definition = format!(
        "'node_def:greeter':
  - resource:
      type: nova
      endpoint: {}
      project_id: {}
      user_domain_name: Default
      image_id: debian-12
      network_id: private
      flavor_name: m1.small
      key_name:
      floating_ip: yes
      volume_size: 0
    contextualisation:
      type: cloudinit
      context_template: |
        #cloud-config
        write_files: [{{ path: /greeting, content: hello }}]
",
        site.auth_url,
        site.project()
    );
    let auth_data = format!("resource: [{{ type: nova, auth_data: {{ username: member, password: {PASSWORD} }} }}]");
    site.sandbox.write("auth_data.yaml", &auth_data);
    site.sandbox.write("nodes/node_definitions.yaml", &definition);
    site.sandbox.write("infra.yaml", "infra_name: hello\nuser_id: member\nnodes: [{ name: greeter, type: greeter }]");
    site.muster("up infra.yaml --yes").success();
    assert!(site.muster("exec greeter-1 -- cat /greeting").success().stdout.contains("hello"));
    assert_eq!(site.counts(), [1; 5]);
    assert_no_password(site);
}

fn sweep_without_state(site: &Site) {
    site.muster("state sweep --provider openstack --yes").success();
    assert_eq!(site.counts(), [1; 5], "the cluster is in use");
    fs_err::remove_dir_all(site.sandbox.state()).unwrap();
    site.muster("state sweep --provider openstack --yes").success();
    assert_eq!(site.counts(), [0; 5]);
}

fn assert_no_password(site: &Site) {
    let found = Command::new("grep").args(["-rl", PASSWORD]).arg(site.sandbox.state()).output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{found:?}");
}
