//! The built-in recipes do their real jobs: by their guides, and in the soak `recipes` with `muster recipe test`.

use std::time::Duration;

use muster_testkit::kubernetes::{require_micromamba, with_programs};
use muster_testkit::storage::unpacked;
use muster_testkit::{Sandbox, figure, free_port, guide, program, require_nodes, scenarios};

use crate::site::run_script;

const LIMIT: Duration = Duration::from_hours(1);

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!()).with_images()
}

fn follow(name: &str) {
    follow_in(&new_sandbox(), name);
}

fn follow_in(sandbox: &Sandbox, name: &str) {
    let page = fs_err::read_to_string(format!("{}/../../docs/guides/{name}.md", env!("CARGO_MANIFEST_DIR"))).unwrap();
    guide::run(sandbox, &page);
}

fn survives_failures(recipe: &str) {
    survives_failures_in(&new_sandbox(), recipe);
}

fn survives_failures_in(sandbox: &Sandbox, recipe: &str) {
    let report = sandbox.start(&["recipe", "test", recipe, "--keep", "--json"]).wait_within(LIMIT).success().json();
    let scenarios = report["scenarios"].as_array().unwrap();
    // The scenario `stopped` is for data that must last.
    assert_eq!(scenarios.len(), if ["baseline", "memcached", "proxy"].contains(&recipe) { 7 } else { 8 }, "{report}");
    figure(&format!("scenarios-of-{recipe}"), scenarios.len());
    measure(sandbox, recipe, report["cluster"].as_str().unwrap());
}

/// For recipes whose other scenarios have tests of their own.
fn protects_data(recipe: &str, scenarios: usize) {
    let sandbox = new_sandbox();
    let report = sandbox
        .start(&["recipe", "test", recipe, "--only=stopped,foreign", "--json"])
        .wait_within(LIMIT)
        .success()
        .json();
    assert_eq!(report["scenarios"].as_array().unwrap().len(), scenarios, "{report}");
}

fn is_restored(sandbox: &Sandbox, recipe: &str, image: &str) {
    let command = ["recipe", "test", recipe, "--only=backup", "--image", image, "--json"];
    let report = sandbox.start(&command).wait_within(LIMIT).success().json();
    assert_eq!(report["scenarios"][1]["scenario"], "backup", "{report}");
}

/// Reports the memory of the cluster that the last scenario has created, and the time to create it again, now that its images
/// exist.
fn measure(sandbox: &Sandbox, recipe: &str, cluster: &str) {
    let usage = sandbox.muster(&["top", "--cluster", cluster, "--json"]).success().json();
    for node in usage["nodes"].as_array().unwrap() {
        if let Some(group) = node["name"].as_str().unwrap().strip_suffix("-1") {
            let megabytes = node["memory_bytes"].as_u64().unwrap() / 1_000_000;
            figure(&format!("memory-of-{recipe}"), format!("{group} {megabytes} MB"));
        }
    }
    sandbox.start(&["down", cluster, "--yes"]).wait_within(LIMIT).success();
    let report =
        sandbox.start(&["recipe", "test", recipe, "--only=create", "--json"]).wait_within(LIMIT).success().json();
    figure(&format!("start-of-{recipe}-s"), report["scenarios"][0]["duration_ms"].as_u64().unwrap().div_ceil(1000));
}

fn with_kubernetes() -> Sandbox {
    with_programs(new_sandbox())
}

/// Puts Apptainer where the test of its recipe expects it.
fn with_apptainer() -> Sandbox {
    require_micromamba();
    let sandbox = new_sandbox();
    let create =
        "micromamba create --yes --quiet --prefix ./recipes/apptainer-programs --channel conda-forge apptainer=1.4.5";
    guide::shell(&sandbox, create).wait_within(LIMIT).success();
    sandbox
}

/// Nodes have no uplink, but need the packages when the recipe returns. In this copy of it, pip finds them in a folder.
fn with_wheels_of_jupyterhub() -> Sandbox {
    let sandbox = new_sandbox();
    let script = r#"
        mkdir -p recipes/wheels; cp -r "$original" recipes; file=recipes/jupyterhub/recipe.yaml
        mounts='mounts: { /etc/xdg/pip: ./recipes/wheels }'
        sed -i "s|^\( *\)image: debian-12\$|&\n\1$mounts|; s|image: debian-12,|& $mounts,|" $file
        printf '%s\n' '[global]' no-index=true find-links=/etc/xdg/pip > recipes/wheels/pip.conf
        python3 -m venv downloader
        downloader/bin/pip download --quiet --dest recipes/wheels --python-version 3.11 --only-binary :all: \
            $(grep -o 'jupyter[a-z]*==[0-9.]*' $file)"#;
    let original = concat!(env!("CARGO_MANIFEST_DIR"), "/../../recipes/jupyterhub");
    guide::shell(&sandbox, &format!("original='{original}'{script}")).wait_within(LIMIT).success();
    sandbox
}

fn passes(sandbox: &Sandbox, recipe: &str, scenarios: &str) {
    let report =
        sandbox.start(&["recipe", "test", recipe, "--only", scenarios, "--json"]).wait_within(LIMIT).success().json();
    assert_eq!(report["scenarios"].as_array().unwrap().len(), 1 + scenarios.split(',').count(), "{report}");
}

/// Runs `web/test/notebooks.js`, which has its own cluster.
fn notebooks_work_in_chromium() {
    let (sandbox, web) = (new_sandbox(), concat!(env!("CARGO_MANIFEST_DIR"), "/../../web"));
    let (program, root) = (sandbox.program().display(), sandbox.root().display());
    let script = format!("cd '{web}'; node test/notebooks.js '{program}' '{root}' {}", free_port());
    guide::shell(&sandbox, &script).wait_within(LIMIT).success();
}

/// The user has the command `docker`.
fn with_docker() -> Sandbox {
    let sandbox = new_sandbox();
    let folder = sandbox.root().join("clients");
    fs_err::create_dir(&folder).unwrap();
    fs_err::os::unix::fs::symlink(unpacked("bin/docker"), folder.join("docker")).unwrap();
    sandbox.with_variable("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap()))
}

/// `public` stands for Docker Hub.
const MIRROR: &str = r#"
cluster: mirror
vars: { upstream: "http://public-1:5000" }
groups:
  public:
    image: debian-12
    files:
      /etc/docker/registry/config.yml: "{ version: 0.1, storage: { inmemory: }, http: { addr: ':5000' } }"
    cloud_init: { packages: [docker-registry, skopeo], runcmd: [systemctl restart docker-registry] }
    health: { ports: [5000] }
  mirror: { recipe: registry/mirror, image: debian-12, needs: [public] }
  engine: { recipe: [swarm/manager, registry/mirror-client], image: debian-12 }
"#;
const PULL: &str = "
muster up
muster exec public-1 -- sh -ec 'tar -C /etc -cf /tmp/layer.tar os-release
  skopeo copy --dest-tls-verify=false tarball:/tmp/layer.tar docker://localhost:5000/library/public:1'
muster exec engine-1 -- docker pull public:1
muster exec mirror-1 -- test -d /var/lib/docker-registry/docker/registry/v2/repositories/library/public
";

fn docker_pulls_through_the_mirror() {
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", MIRROR);
    guide::shell(&sandbox, PULL).wait_within(LIMIT).success();
}

scenarios! {
    "catalogue.scenarios.md":
    notebooks_and_containers_are_refused_where_they_cannot_work,
}

#[test]
#[ignore = "soak recipes"]
fn a_shared_folder_a_registry_and_monitoring_work_together() {
    require_nodes();
    follow("shared-services");
}

/// They share a node, so that one image is enough.
#[test]
#[ignore = "soak recipes"]
fn the_quick_recipes_that_no_other_test_uses_start() {
    require_nodes();
    run_script(&new_sandbox(), "starts");
}

macro_rules! soak {
    ($($name:ident: $($call:expr),+;)*) => {
        $(#[test]
        #[ignore = "soak recipes"]
        fn $name() {
            require_nodes();
            $($call;)+
        })*
    };
}

soak! {
    nfs: survives_failures("nfs");
    registry: survives_failures("registry"), docker_pulls_through_the_mirror();
    monitoring: survives_failures("monitoring");
    galera: survives_failures("galera"), follow("galera");
    rabbitmq: survives_failures("rabbitmq"), follow("rabbitmq");
    swarm: survives_failures("swarm");
    guide_of_swarm: follow_in(&with_docker(), "swarm");
    recovery_of_swarm: run_script(&new_sandbox(), "recover");
    recovery_of_kubernetes: run_script(&with_kubernetes(), "recover");
    gluster: survives_failures("gluster");
    guide_of_gluster: follow("gluster");
    memcached: survives_failures("memcached");
    spark: survives_failures("spark"), follow("spark");
    kubernetes: survives_failures_in(&with_kubernetes(), "kubernetes");
    guide_of_kubernetes: require_micromamba(), follow("kubernetes");
    galaxy: survives_failures("galaxy"), follow("galaxy");
    slurm: protects_data("slurm", 3);
    jupyterhub: passes(&with_wheels_of_jupyterhub(), "jupyterhub", "edit,remove");
    notebooks_in_chromium: notebooks_work_in_chromium();
    apptainer: passes(&with_apptainer(), "apptainer", "edit,remove");
    cqueue: protects_data("cqueue", 3);
    dataavenue: protects_data("dataavenue", 3);
    gislab: protects_data("gislab", 2);
    balancer: protects_data("balancer", 2);
    baseline: survives_failures("baseline");
    logs: survives_failures("logs");
    proxy: survives_failures("proxy"), follow("proxy");
    backup_of_nfs_with_restic_0_14: is_restored(&new_sandbox(), "nfs", "debian-12");
    backup_of_nfs_with_restic_0_18: is_restored(&new_sandbox(), "nfs", "debian-13");
    backup_of_registry: is_restored(&new_sandbox(), "registry", "debian-12");
    backup_of_galera: is_restored(&new_sandbox(), "galera", "debian-12");
    backup_of_gluster: is_restored(&new_sandbox(), "gluster", "debian-12");
    backup_of_galaxy: is_restored(&new_sandbox(), "galaxy", "debian-12");
    backup_of_slurm: is_restored(&new_sandbox(), "slurm", "debian-12");
}

mod applications {
    use std::path::Path;

    use muster_testkit::guide::scenario;
    use muster_testkit::program;

    use super::{follow, is_restored, new_sandbox, passes, require_nodes, survives_failures};

    fn passes_all_scenarios(recipe: &str) {
        require_nodes();
        survives_failures(recipe);
        passes(&new_sandbox(), recipe, "edit,remove,units");
        is_restored(&new_sandbox(), recipe, "debian-12");
    }

    #[test]
    #[ignore = "soak applications"]
    fn postgresql() {
        passes_all_scenarios("postgresql");
    }

    #[test]
    #[ignore = "soak applications"]
    fn compose() {
        passes_all_scenarios("compose");
    }

    #[test]
    #[ignore = "soak applications"]
    fn guide_of_compose() {
        require_nodes();
        follow("compose");
    }

    fn run_section(name: &str) {
        scenario::run(program!(), Path::new("crates/muster/tests/recipes/applications.md"), name);
    }

    #[test]
    #[ignore = "soak applications"]
    fn a_dump_that_does_not_load_replaces_no_database() {
        run_section("a_dump_that_does_not_load_replaces_no_database");
    }

    #[test]
    #[ignore = "soak applications"]
    fn compose_applies_each_edit_once_and_keeps_all_volumes() {
        run_section("compose_applies_each_edit_once_and_keeps_all_volumes");
    }
}

mod debian_13 {
    use super::{LIMIT, new_sandbox, require_nodes, with_apptainer, with_kubernetes};

    fn starts(recipe: &str) {
        require_nodes();
        let sandbox = match recipe {
            "apptainer" => with_apptainer(),
            "kubernetes" => with_kubernetes(),
            _ => new_sandbox(),
        };
        sandbox.start(&["recipe", "test", recipe, "--only=create", "--image=debian-13"]).wait_within(LIMIT).success();
    }

    macro_rules! recipes {
        ($($recipe:ident)*) => {
            const TESTED: &[&str] = &[$(stringify!($recipe)),*];

            $(#[test]
            #[ignore = "soak recipes"]
            fn $recipe() {
                starts(stringify!($recipe));
            })*
        };
    }

    recipes! {
        apptainer balancer baseline compose cqueue dataavenue galaxy galera gislab gluster hello jupyterhub kubernetes logs
        memcached monitoring nfs openvpn postgresql proxy rabbitmq registry slurm spark swarm
    }

    #[test]
    fn no_recipe_is_left_out() {
        for entry in fs_err::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../recipes")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(TESTED.contains(&name.as_str()), "{name}");
        }
    }
}
