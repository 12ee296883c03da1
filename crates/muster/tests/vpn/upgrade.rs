//! Today's program takes over hosts of the released one, with a service, a CA, a VPN and a shared state.

use std::path::PathBuf;

use muster_testkit::{NatSites, Postgres, Sandbox, guide, install_released};

#[test]
#[ignore = "soak upgrade"]
fn hosts_keep_their_work_and_access_and_the_released_python_package_operates_them() {
    let folder = tempfile::tempdir().unwrap();
    let program = install_released(folder.path());
    let source = PathBuf::from(std::env::var_os("MUSTER_TEST_RELEASED").unwrap()).with_file_name("source");
    let sites = NatSites::new(&["hub1", "hub2", "hub3", "a3"], &program);
    let _inside = sites.enter();
    let postgres = Postgres::start();

    let sandbox = postgres
        .configure(Sandbox::new(&program))
        .with_variable("sites", sites.config().parent().unwrap().display().to_string())
        .with_variable("TODAY", crate::program().display().to_string())
        .with_variable("PYTHONPATH", source.join("python").display().to_string());
    let scripts = ["recipes/site/functions", "vpn/scripts/functions", "vpn/scripts/upgrade"];
    guide::run_script(&sandbox, &guide::scripts(&scripts));
}
