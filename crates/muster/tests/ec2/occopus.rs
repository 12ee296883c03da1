//! Files of Occopus for EC2, and for clouds that have no provider.

use muster_testkit::ec2::Ec2Server;
use muster_testkit::guide::assert_lines;
use muster_testkit::{Sandbox, guide, scenarios};

use crate::User;

fn describe(sandbox: &Sandbox, resource: &str) {
    sandbox.write("infra.yaml", "infra_name: greeting\nuser_id: me\nnodes:\n  - { name: web, type: greeter }\n");
    let context = r##"{ type: cloudinit, context_template: "#cloud-config\nruncmd: [echo hello >/srv/greeting]\n" }"##;
    let definitions =
        format!("'node_def:greeter':\n  - resource: {{ {resource} }}\n    contextualisation: {context}\n");
    sandbox.write("nodes/node_definitions.yaml", &definitions);
}

scenarios! {
    "occopus.scenarios.md":
    files_for_other_clouds_can_be_read_and_up_names_the_missing_provider,
}

#[test]
fn occopus_build_creates_the_machine_of_the_resource_section() {
    let user = User::with_image();
    let (sandbox, url) = (&user.sandbox, user.cloud.url());
    sandbox.write("../home/.aws/credentials", "not used");
    let machine =
        "image_id: ami-agent, instance_type: t3.medium, key_name: laptop, subnet_id: subnet-b, tags: { team: 7 }";
    describe(sandbox, &format!("type: ec2, name: lab, endpoint: '{url}', regionname: test-1, {machine}"));
    let entry =
        |name, id| format!("  - {{ type: ec2, name: {name}, auth_data: {{ accesskey: {id}, secretkey: hush }} }}\n");
    sandbox.write("auth_data.yaml", &format!("resource:\n{}", entry("other", "WRONG")));
    assert_lines(&user.muster("up infra.yaml"), "0 entries apply");
    sandbox.write("keys.yaml", &format!("resource:\n{}{}", entry("other", "WRONG"), entry("lab", Ec2Server::KEY_ID)));
    for name in ["import", "build", "destroy"] {
        std::os::unix::fs::symlink(sandbox.program(), sandbox.work().join(format!("occopus-{name}"))).unwrap();
    }
    let shell = |commands: &str| guide::shell(sandbox, commands).wait().success();
    shell("./occopus-import nodes/node_definitions.yaml; ./occopus-build infra.yaml -i one --auth_data_path keys.yaml");
    let instance = user.instance("web-1");
    let sent = ["ImageId", "InstanceType", "KeyName", "SubnetId", "SecurityGroupId.1", "MetadataOptions.HttpTokens"];
    assert_eq!(
        sent.map(|key| instance.request.get(key)),
        ["ami-agent", "t3.medium", "laptop", "subnet-b", "sg-default", ""]
    );
    assert!(instance.tags["team"] == "7" && !instance.tags.contains_key("Name"));
    assert_eq!(user.muster("exec web-1 -- cat /srv/greeting").success().stdout, "hello\n");
    shell("./occopus-destroy -i one");
    user.assert_nothing_left();
    assert_lines(
        &shell("mv keys.yaml auth_data.yaml; muster file import occopus infra.yaml; muster up"),
        "1 of 1 ready",
    );
}
