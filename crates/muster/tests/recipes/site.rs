//! The proxy, monitoring and Galaxy, alone and in `examples/site.yaml`, and the ports that plans name.

use muster_testkit::{Qemu, Sandbox, assert_says, guide, program, require_nodes};
use serde_json::json;

use super::administration::shell;

const MONITOR: &str = "cluster: lab\ngossip: { metrics_port: 9400 }\nvars: { VARS }\ngroups:\n  \
                       monitor: { recipe: [RECIPES], image: debian-12 }\n  front: { recipe: proxy/server, image: debian-12 }\n";
const ROUTE: &str = "{ host: Lab.example, group: monitor, port: 9090 }";
const GUARDED: &str = "proxy/backend, monitoring/server";

fn new_sandbox() -> Sandbox {
    require_nodes();
    Sandbox::new(program!()).with_images()
}

fn write_monitor(sandbox: &Sandbox, vars: &str, recipes: &str) {
    sandbox.write("cluster.yaml", &MONITOR.replace("VARS", vars).replace("RECIPES", recipes));
}

fn project_file(path: &str) -> String {
    fs_err::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Runs a script of the folder `site`, after the functions that they share.
pub(crate) fn run_script(sandbox: &Sandbox, name: &str) {
    shell(sandbox, &guide::scripts(&["recipes/site/functions", &format!("recipes/site/{name}")])).success();
}

#[test]
fn the_plan_names_ports_without_a_login_unless_the_proxy_closes_them() {
    let sandbox = new_sandbox();
    sandbox.muster(&["ca", "create", "proxy"]).success();
    let open_ports = |vars: &str, recipes| {
        write_monitor(&sandbox, vars, recipes);
        let plan = sandbox.muster(&["plan", "--json"]).success().json();
        let ports = plan["open_ports"].as_array().unwrap().iter().filter(|open| open["port"] != 9400);
        json!(ports.map(|open| json!([open["group"], open["port"]])).collect::<Vec<_>>())
    };
    let routes = |more: &str| format!("routes: [{}]", ROUTE.replace(" }", more));
    assert_eq!(open_ports(&routes(" }"), GUARDED), json!([["front", 80]]));
    assert_eq!(open_ports(&routes(", login: false }"), GUARDED), json!([["front", 80], ["front", 443]]));
    assert_eq!(open_ports(&routes(", direct: true }"), "monitoring/server"), json!([["monitor", 9090], ["front", 80]]));
    let text = sandbox.muster(&["plan"]).success();
    assert_says(&text, "@monitor port 9090: all measurements");
    assert_says(&text, "@front port 9400: the metrics of the agent");
}

#[test]
fn galaxy_refuses_to_start_with_the_datasets_of_a_volume_but_without_their_database() {
    let sandbox = Sandbox::new(program!());
    let file = "cluster: lab\nprovider: qemu\ngroups: { galaxy: { recipe: galaxy/server } }\n\
                volumes: { data: { node: galaxy-1, size: 1G, mount: /srv/galaxy } }\n";
    sandbox.write("cluster.yaml", file);
    let rendered = sandbox.muster(&["file", "render", "--any-address", "10.0.0.1,10.0.0.1"]).success().stdout;
    let check = rendered.split_once("ExecStartPre=/bin/sh -c '").unwrap().1.split_once("'\n").unwrap().0;
    sandbox.write("check", &check.replace(" /", " "));
    let after = |change: &str| shell(&sandbox, &format!("{change}; sh check"));
    after("mkdir -p var/lib/galaxy srv/galaxy/shared/datasets/000").success();
    assert_says(&after("touch srv/galaxy/shared/datasets/000/dataset_1.dat").exits(1), "would overwrite");
    after("echo tables > var/lib/galaxy/galaxy.sqlite").success();
}

#[test]
fn the_plan_names_the_ports_of_exported_volumes() {
    let sandbox = Sandbox::new(program!());
    let file = "cluster: lab\nprovider: qemu\ngroups: { store: {}, compute: {}, other: {} }\n\
                volumes: { data: { node: store-1, size: 1G, mount: /srv/data, export: [compute] } }\n";
    sandbox.write("cluster.yaml", file);
    let plan = sandbox.muster(&["plan", "--json"]).success().json();
    let ports: Vec<_> =
        plan["open_ports"].as_array().unwrap().iter().map(|open| json!([open["group"], open["port"]])).collect();
    assert_eq!(json!(ports), json!([["store", null], ["store", 111], ["store", 2049], ["compute", 111]]));
}

#[test]
fn grafana_gets_its_data_source_and_dashboards() {
    let sandbox = new_sandbox();
    write_monitor(&sandbox, "", "monitoring/server, monitoring/grafana");
    let rendered = sandbox.muster(&["file", "render", "--any-address", "10.0.0.7,10.0.0.7"]).success();
    for text in ["url: http://10.0.0.7:9090", "path: /etc/grafana/muster/nodes.json", "GF_SECURITY_ADMIN_PASSWORD="] {
        assert_says(&rendered, text);
    }
}

#[test]
#[ignore = "soak site"]
fn the_site_is_operated_from_outside() {
    let sandbox = new_sandbox();
    sandbox.write("examples/site.yaml", &project_file("examples/site.yaml"));
    for name in ["nodes", "workloads"] {
        sandbox.write(
            &format!("dashboards/{name}.json"),
            &project_file(&format!("recipes/monitoring/dashboards/{name}.json")),
        );
    }
    let page = project_file("docs/guides/site.md");
    let (operation, removal) = page.split_once("## Remove it").unwrap();
    guide::run(&sandbox, operation);
    for script in ["ports", "galaxy", "metrics"] {
        run_script(&sandbox, script);
    }
    guide::run(&sandbox, removal);
}

#[test]
#[ignore = "soak site"]
fn routes_follow_paths_logins_and_healthy_nodes() {
    run_script(&new_sandbox(), "routes");
}

#[test]
#[ignore = "soak site"]
fn the_plan_says_who_gains_and_loses_access_through_the_baseline() {
    run_script(&new_sandbox(), "access");
}

#[test]
#[ignore = "soak site"]
fn health_shows_the_effects_of_rules_journals_and_copies() {
    let sandbox = new_sandbox();
    sandbox.write("alerts.yml", include_str!("site/alerts.yml"));
    run_script(&sandbox, "effects");
}

#[test]
#[ignore = "soak site"]
fn playbooks_give_the_same_results_as_over_ssh() {
    let sandbox = new_sandbox();
    crate::playbooks::with_ansible(&sandbox, "ansible-collections-2", &["ansible==12.*", "mitogen==0.3.54"]);
    run_script(&sandbox, "play");
}

#[test]
#[ignore = "soak site"]
fn the_proxy_gets_its_certificate_from_pebble() {
    run_script(&new_sandbox(), "acme");
}

#[test]
#[ignore = "soak site"]
fn applications_of_other_recipes_work_only_through_the_proxy() {
    run_script(&new_sandbox(), "applications");
}

#[test]
#[ignore = "soak site"]
fn containers_have_their_limits_and_metrics_in_a_virtual_machine() {
    let qemu = Qemu::unpacked();
    run_script(&new_sandbox().with_variable("PATH", qemu.path()), "limits");
}

#[test]
#[ignore = "soak site"]
fn volume_of_galaxy_keeps_its_datasets_when_the_database_is_lost() {
    let qemu = Qemu::unpacked();
    run_script(&new_sandbox().with_variable("PATH", qemu.path()), "volume");
}

#[test]
#[ignore = "soak site"]
fn galaxy_starts_again_with_its_restored_database() {
    run_script(&new_sandbox(), "restore");
}

#[test]
#[ignore = "soak site"]
fn the_plan_names_work_that_a_new_password_ends() {
    run_script(&new_sandbox(), "restarts");
}
