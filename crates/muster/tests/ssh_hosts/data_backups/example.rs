//! The profile `backups` of the example `intranet` brings back its sites and its database on a reinstalled host.

use super::{PASSWORD, Site};

const SOFTWARE: &str = "cron,curl,git,nginx-light,postgresql,python3-venv,restic";
const UP: &str = "up --yes --profile backups";
const SQL: &str = "cd /; runuser -u postgres -- psql --quiet --no-align --tuples-only booking --command";
const UPLOAD: &str = "/srv/sites/physics/uploads/poster";

#[test]
#[ignore = "soak data-backups"]
fn the_example_site_returns_with_its_database() {
    let site = Site::with(2, &[SOFTWARE]);
    site.lab.hosts.prepare_intranet(1, &site.lab.sandbox);
    let text = fs_err::read_to_string(site.lab.sandbox.work().join("cluster.yaml")).unwrap();
    site.lab.sandbox.write("cluster.yaml", &text.replace("nas.institute.example", "plain@10.91.0.12/data/backups"));
    site.lab.sandbox.write("backup-password", PASSWORD);
    site.authorise_on("a2", &site.fails(UP, &["refuses the key"]));
    site.run(UP).success();

    site.on("a1", &format!("{SQL} 'set role booking; create table rooms as select generate_series(1, 1000) as id'"));
    site.on("a1", &format!("runuser -u editor -- sh -c 'echo science >{UPLOAD}'"));
    site.run("data backups run").success();
    site.run("data backups test").success();

    let host = site.lab.hosts.host("a1");
    host.reinstall();
    host.accept_host_key();
    site.fails(UP, &["--restore"]);
    site.run(&format!("{UP} --restore web-1")).success();

    let rooms = format!("{SQL} \"select count(*), min(tableowner) from rooms, pg_tables where tablename = 'rooms'\"");
    assert_eq!(site.on("a1", &rooms), "1000|booking");
    assert_eq!(site.on("a1", &format!("cat {UPLOAD}; stat -c %U {UPLOAD}")), "science editor");
    assert!(site.on("a1", "curl -sH Host:booking.institute.example 127.0.0.1/api/").contains("database booking"));
    site.run("data backups run").success();
    site.run("status").success();
}
