//! The interface of Data Avenue with curl, and two S3 servers on port 80.

use muster_testkit::storage::{ACCESS_KEY, SECRET_KEY, StorageServer};
use muster_testkit::{Network, require_networks};

use crate::Lab;

#[test]
#[ignore = "soak long"]
fn the_requests_of_the_tutorial_and_the_specification_get_their_answers() {
    require_networks();
    let network = Network::new();
    let (_inside, lab) = (network.enter(), Lab::new());
    let _servers = ["127.0.0.2:80", "127.0.0.3:80"].map(StorageServer::s3_at);
    let controller = lab.serve(&["--dataavenue"]);
    lab.shell(&format!("ACCESS='{ACCESS_KEY}' SECRET='{SECRET_KEY}'\n{}", include_str!("dataavenue.sh")));
    controller.kill();
}
