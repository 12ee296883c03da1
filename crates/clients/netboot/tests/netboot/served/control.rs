//! Tests the control routes with their client.

use std::time::Duration;

use muster_http_api::Connection;
use muster_netboot::{BootClient, BootConfig, LOADERS, control_routes};
use muster_stdx::{OnError, Supervisor};
use muster_testkit::pxe::Link;
use sha2::{Digest as _, Sha256};
use tokio::net::{UnixListener, UnixStream};

use super::{Host, content};
use crate::config_of;

#[test]
fn the_owner_sends_files_and_the_configuration_and_follows_the_status() {
    let link = Link::new(0);
    let host = Host::new(link.server);
    let (socket, source) = (host.folder.path().join("socket"), host.folder.path().join("source"));
    // More than the default limit of the server's library.
    let image = content("image").repeat(50);
    let sha256 = hex::encode(Sha256::digest(&image));
    fs_err::write(&source, &image).unwrap();
    host.run(Box::pin(async {
        let (supervisor, routes) = (Supervisor::new(), control_routes(host.service.clone()));
        supervisor.spawn(
            "control",
            OnError::Log,
            axum::serve(UnixListener::bind(&socket).unwrap(), routes).into_future(),
        );
        let connect = async || {
            BootClient::new(Connection::over(UnixStream::connect(&socket).await.unwrap(), &supervisor).await.unwrap())
        };
        let (mut client, mut watcher) = (connect().await, connect().await);
        assert_eq!(
            client.put_file("vmlinuz", &"0".repeat(64), &source).await.unwrap_err().hint().unwrap(),
            "send the file again"
        );
        assert!(connect().await.put_file("../a", &sha256, &source).await.is_err());
        for name in ["image+1", "old"] {
            client.put_file(name, &sha256, &source).await.unwrap();
        }
        let files = client.files().await.unwrap();
        let hash = |name| files.iter().find(|file| file.name == name).unwrap().sha256.clone();
        assert_eq!(
            [hash("image+1"), hash("vmlinuz")],
            [sha256.clone(), hex::encode(Sha256::digest(content("vmlinuz")))]
        );
        let before = watcher.status().await.unwrap();
        assert_eq!(
            (&before.serving, watcher.status_after(before.counter, Duration::ZERO).await.unwrap().counter),
            (&None, before.counter)
        );
        let config = BootConfig { kept_files: ["image+1".to_owned()].into(), ..config_of(1) };
        let (after, applied) = tokio::join!(watcher.status_after(before.counter, Duration::MAX), client.apply(&config));
        assert!(applied.is_ok() && after.unwrap().counter != before.counter);
        assert_eq!(client.apply(&BootConfig { http_port: 0, ..config }).await.unwrap_err().code(), "bad_request");
        assert_eq!(client.remove_unused_files().await.unwrap(), ["old"]);
        client.clear().await.unwrap();
        client.remove_unused_files().await.unwrap();
        assert_eq!(client.files().await.unwrap().len(), LOADERS.len());
        std::net::UdpSocket::bind("0.0.0.0:67").expect("the port is free again");
    }));
    assert_eq!(fs_err::read_dir(host.folder.path().join("incoming")).unwrap().count(), 0);
    assert!(host.crash_and_start().service.config().is_none());
}
