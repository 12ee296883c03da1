//! The guide to a web application with its database.

use muster_testkit::guide;

use super::with_packages;

#[test]
#[ignore = "soak applications"]
fn the_guide_updates_and_restores_an_application_under_requests() {
    let (lab, _mirror) =
        with_packages(3, "apache2-utils caddy gunicorn postgresql-client python3-psycopg2 rclone restic");
    // Caddy needs its port.
    lab.ask("systemctl disable --now nginx");
    let page = include_str!("../../../../../docs/guides/web-application.md");
    let file = guide::blocks(page).into_iter().find(|block| block.info == ["yaml", "cluster.yaml"]).unwrap();
    assert!(file.text.lines().count() <= 40, "{}", file.text);

    let page = page.replace("hosts: [n1]", "hosts: [admin@a1]").replace("[n2, n3]", "[admin@a2, admin@a3]");
    guide::run(&lab.sandbox, &page.replace("::n1:", "::10.91.0.11:"));
}
