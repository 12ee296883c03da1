//! Scripts that use the commands like users and programs of Occopus.

use std::process::Command;

use muster_testkit::{Postgres, Running, Sandbox, Traces, program, require_nodes};

const INFRA: &str = "infra_name: commands
user_id: somebody
nodes:
  - &M { name: master, type: master_node }
  - &W { name: worker, type: worker_node, scaling: { min: 2, max: 4 } }
dependencies:
  - [ *W, *M ]
";

const DEFINITIONS: &str = "'node_def:master_node':
  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }
    contextualisation:
      type: cloudinit
      context_template: !yaml_import { url: file://cloud_init.yaml }
    health_check: { ping: False }
'node_def:worker_node':
  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }
    contextualisation:
      type: cloudinit
      context_template:
        write_files:
          - { path: /srv/master, content: \"{{getip('master')}}\" }
    health_check: { ping: False }
";

const CLOUD_INIT: &str = "write_files:
  - { path: /srv/name, content: \"{{infra_id}} {{name}}\" }
runcmd:
  - touch /srv/made
";

fn run(script: &str) {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("infra.yaml", INFRA);
    sandbox.write("nodes/node_definitions.yaml", DEFINITIONS);
    sandbox.write("nodes/cloud_init.yaml", CLOUD_INIT);
    sandbox.write("auth_data.yaml", "resource:\n  - { type: ec2, auth_data: { accesskey: a, secretkey: hush } }\n");
    fs_err::create_dir(sandbox.work().join("bin")).unwrap();
    sandbox.muster(&["compat", "setup-links", "bin"]).success();
    // Imported definitions are kept, so something is imported before the comparison.
    let other = DEFINITIONS.replace("_node", "_of_others");
    let other = sandbox.write("nodes/others.yaml", &other);
    sandbox.muster(&["occopus", "import", other.to_str().unwrap()]).success();
    sandbox.muster(&["occopus", "maintain", "-l"]).success();
    let before = sandbox.traces();
    let own = sandbox.command(&[""; 0]);
    let mut python = Command::new("python3");
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/occopus_commands/").to_owned() + script);
    python.current_dir(sandbox.work()).env_clear();
    python.envs(own.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let path = std::env::var("PATH").unwrap();
    python.env("PATH", format!("{}:{path}", sandbox.work().join("bin").display()));
    python.env("MUSTER_OCCOPUS_PROVIDER", "local");
    let output = Running::start(python).wait().success();
    assert!(!format!("{output}").contains("hush"), "{output}");
    Traces::assert_same(&before, &sandbox.traces());
    let list = fs_err::read_to_string(sandbox.root().join("home/.occopus/infralist.yaml")).unwrap();
    assert_eq!(list, "[]\n");
}

#[test]
fn the_commands_do_what_the_tutorials_ask_of_them() {
    run("tutorial.py");
}

#[test]
#[ignore = "soak long"]
fn the_rest_service_does_what_its_manual_says_and_micado_asks() {
    run("rest.py");
}

#[test]
fn a_restored_database_removes_no_newer_node_unasked() {
    require_nodes();
    let postgres = Postgres::start();
    let sandbox = postgres.configure(crate::new_sandbox()).with_variable("MUSTER_OCCOPUS_PROVIDER", "local".to_owned());
    let occopus = |line: &str| sandbox.muster(&["occopus"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    sandbox.write("old.yaml", &INFRA.replace("min: 2, max: 4", "min: 1, max: 1"));
    sandbox.write("infra.yaml", INFRA);
    sandbox.write("nodes/node_definitions.yaml", DEFINITIONS);
    sandbox.write("nodes/cloud_init.yaml", CLOUD_INIT);
    occopus("import nodes/node_definitions.yaml").success();
    occopus("build old.yaml -i lab").success();
    let dump = postgres.dump();
    occopus("build infra.yaml -i lab").success();
    postgres.load(&dump);
    for (line, hint) in [("maintain -i lab", "INFRA -i lab`"), ("build old.yaml -i lab", "INFRA -i lab --replace`")] {
        let refused = occopus(line).exits(1);
        assert!(refused.to_string().contains(hint), "{refused}");
    }
    let built = occopus("build infra.yaml -i lab").success();
    assert!(!built.stdout.contains("Creating node"), "{built}");
    occopus("maintain -i lab").success();
    occopus("destroy -i lab").success();
}
