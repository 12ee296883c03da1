//! The recipe `dataavenue` by its guide. Its storage nodes are also a real Swift, and a second implementation of S3.

use muster_testkit::{PATIENCE, Sandbox, figure, free_port, guide, program, require_nodes};

use crate::Lab;
use crate::systems::exercise;

const GUIDE: &str = include_str!("../../../../docs/guides/dataavenue.md");

#[test]
fn the_file_of_the_guide_is_valid() {
    let lab = Lab::new();
    lab.sandbox.write("cluster.yaml", &guide::blocks(GUIDE)[0].text);
    lab.muster("validate").success();
}

/// Only in the soak: it needs an image with Swift.
#[test]
#[ignore = "soak data"]
fn the_cluster_of_the_guide_copies_between_its_servers() {
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    require_nodes();
    lab.sandbox.write("cluster.yaml", &guide::blocks(GUIDE)[0].text);
    let (guide, _) = GUIDE.split_once("```sh\nmuster down").unwrap();
    guide::run(&lab.sandbox, guide);
    let (port, secret) = (free_port(), lab.shell("muster exec storage-1 -- cat /etc/object-storage/secret_key"));
    let mut forward = lab.start(&format!("forward storage-1 {port}:80 --json"));
    forward.wait_line(PATIENCE, |_| true).unwrap();
    let variables = [
        ("ST_AUTH", format!("http://127.0.0.1:{port}/auth/v1.0")),
        ("ST_USER", "data:user".to_owned()),
        ("ST_KEY", secret.trim().to_owned()),
        ("AWS_ACCESS_KEY_ID", "data:user".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", secret.trim().to_owned()),
    ];
    for url in ["swift://lab".to_owned(), format!("s3+http://127.0.0.1:{port}/other")] {
        let sandbox = Sandbox::new(program!());
        let client =
            Lab::of(variables.clone().into_iter().fold(sandbox, |it, (name, value)| it.with_variable(name, value)));
        exercise(&client, &url);
        assert_eq!(client.muster("data ls swift://lab_segments").success().stdout, "");
        figure("checked-with-swift", url.split(':').next().unwrap());
    }
    forward.kill();
}
