//! Follows the guides of the release that need only sandbox nodes, with today's program.

use muster_testkit::{guide, require_nodes};

use crate::python::{run_pytest, with_package};
use crate::{new_sandbox, release};

/// A change of a page before it is followed.
struct Replacement {
    page: &'static str,
    released: &'static str,
    today: &'static str,
}

/// Messages and tables may be reworded: replace the expected line here. Commands and files must work as they are.
const REPLACEMENTS: &[Replacement] = &[
    // The program that cargo would build is the one under test.
    Replacement { page: "README", released: "cargo run --locked --", today: "muster" },
    // The page shows the answers of its nodes in order, while they arrive in any.
    Replacement { page: "README", released: "head -1 /etc/hello\n", today: "head -1 /etc/hello | sort\n" },
];

/// Pages that have no block of commands to run.
const WITHOUT_COMMANDS: &[&str] = &[
    "ansible",
    "backup",
    "data-backups",
    "ending-access",
    "health",
    "inventories",
    "local",
    "monitoring",
    "notebooks",
    "renaming",
    "sandbox-copy",
    "services",
    "sirikata",
    "small-team",
    "upgrade",
    "using-slurm",
];

/// Reasons, each with the pages that are not followed because of it.
const EXCLUDED: &[(&str, &[&str])] = &[
    ("needs a cloud", &["ec2", "hybrid", "openstack"]),
    ("needs virtual machines or bare metal", &["metal", "plugins", "qemu", "volumes"]),
    ("needs existing hosts", &["existing-machines", "flock", "private-network", "slurm-hosts"]),
    (
        "is a step of one story on existing hosts",
        &[
            "lab/alerts",
            "lab/backups",
            "lab/changes",
            "lab/colleague",
            "lab/dead-disk",
            "lab/hosts",
            "lab/slurm",
            "lab/software",
        ],
    ),
    ("needs Docker outside the nodes", &["cqueue", "docker", "swarm"]),
    ("needs a storage or database server outside the nodes", &["data", "several-controllers"]),
    ("needs a browser or a VNC viewer", &["desktop", "web"]),
    ("needs gigabytes of software from PyPI or conda-forge", &["galaxy", "kubernetes", "site", "spark"]),
    ("installs the program on this machine", &["install"]),
    (
        "shows single commands for a cluster that the reader already has",
        &["baseline", "journals", "notifications", "playbooks", "slurm-changes", "slurm-production"],
    ),
];

macro_rules! followed {
    ($($test:ident: $page:literal => $follow:ident,)+) => {
        const FOLLOWED: &[&str] = &[$($page),+];

        $(#[test]
        #[ignore = "soak released-guides"]
        fn $test() {
            require_nodes();
            $follow(&read($page));
        })+
    };
}

followed! {
    api: "api" => follow,
    balancer: "balancer" => follow_with_images,
    certificates: "certificates" => follow,
    changes: "changes" => follow,
    cluster_files: "cluster-files" => follow,
    controller: "controller" => follow,
    dataavenue: "dataavenue" => follow_with_images,
    first_cluster: "first-cluster" => follow,
    galera: "galera" => follow_with_images,
    gluster: "gluster" => follow_with_images,
    members: "members" => follow,
    occopus: "occopus" => follow_with_examples,
    postgresql: "postgresql" => follow_with_images,
    proxy: "proxy" => follow_with_images,
    python: "python" => follow_in_python,
    rabbitmq: "rabbitmq" => follow_with_images,
    readme: "README" => follow_with_examples,
    serf: "serf" => follow_with_images,
    shared_services: "shared-services" => follow_with_images,
    slurm: "slurm" => follow_with_images,
    tasks: "tasks" => follow,
    teams: "teams" => follow,
    trouble: "trouble" => follow,
}

#[test]
fn each_page_is_followed_or_excluded() {
    let paths = paths();
    let mut released: Vec<&str> = paths.iter().map(|path| name_of(path)).collect();
    released.sort_unstable();

    let mut listed = [FOLLOWED, WITHOUT_COMMANDS].concat();
    listed.extend(EXCLUDED.iter().flat_map(|(_, pages)| *pages));
    listed.sort_unstable();
    assert_eq!(listed, released);

    for name in WITHOUT_COMMANDS {
        assert!(guide::blocks(&read(name)).iter().all(|block| block.info != ["sh"]), "{name} has commands");
    }
}

fn follow(page: &str) {
    guide::run_to_end(&new_sandbox(), page);
}

fn follow_with_images(page: &str) {
    guide::run_to_end(&new_sandbox().with_images(), page);
}

fn follow_with_examples(page: &str) {
    let sandbox = new_sandbox();
    release::export("examples", &sandbox.work().join("examples"));
    release::export("examples/occopus/ping", &sandbox.work().join("ping"));
    guide::run_to_end(&sandbox, page);
}

fn follow_in_python(page: &str) {
    let sandbox = with_package();
    let printed = guide::run_python(&sandbox, page, "venv/bin/python");
    assert!(printed[0].contains("web-5 0 web-5"), "{printed:?}");
    run_pytest(&sandbox, "test_web.py");
}

fn paths() -> Vec<String> {
    ["README.md", "docs/getting-started", "docs/guides"].iter().flat_map(|place| release::list(place, ".md")).collect()
}

/// The path below the folder of the guides, or of the first steps.
fn name_of(path: &str) -> &str {
    path.splitn(3, '/').last().unwrap().trim_end_matches(".md")
}

fn read(name: &str) -> String {
    let path = paths().into_iter().find(|path| name_of(path) == name).unwrap();
    let mut page = release::read(&path);
    for replacement in REPLACEMENTS.iter().filter(|replacement| replacement.page == name) {
        assert!(page.contains(replacement.released), "{path} does not contain `{}`", replacement.released);
        page = page.replace(replacement.released, replacement.today);
    }
    page
}
