//! The proxy, monitoring and Galaxy, alone and in `examples/site.yaml`, and the ports that plans name.

use muster_testkit::{Qemu, Sandbox, guide, program, require_nodes, scenarios};

use super::administration::shell;

fn new_sandbox() -> Sandbox {
    require_nodes();
    Sandbox::new(program!()).with_images()
}

fn project_file(path: &str) -> String {
    fs_err::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Runs a script of the folder `site`, after the functions that they share.
pub(crate) fn run_script(sandbox: &Sandbox, name: &str) {
    shell(sandbox, &guide::scripts(&["recipes/site/functions", &format!("recipes/site/{name}")])).success();
}

scenarios! {
    "site.scenarios.md":
    the_plan_names_ports_without_a_login_unless_the_proxy_closes_them,
    galaxy_refuses_to_start_with_the_datasets_of_a_volume_but_without_their_database,
    the_plan_names_the_ports_of_exported_volumes,
    grafana_gets_its_data_source_and_dashboards,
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
