//! Offers the program over HTTP on a hub, while an invitation is open. The command of the invitation has its hash.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::time::Duration;

use axum::Json;
use muster_types::Timestamp;
use muster_wireguard::Config;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{PROGRAM, failed};
use crate::routes::reply::Refusal;

const DOWNLOADS_MAX: usize = 8;
const REQUEST_BYTES_MAX: u64 = 8 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(15);
const BUFFER_BYTES: usize = 256 << 10;

pub(super) async fn program_hash() -> Result<Json<String>, Refusal> {
    let hash = tokio::task::spawn_blocking(|| -> io::Result<String> {
        let (mut file, mut hash, mut buffer) = (fs_err::File::open(PROGRAM)?, Sha256::new(), vec![0; BUFFER_BYTES]);
        while let length @ 1.. = file.read(&mut buffer)? {
            hash.update(&buffer[..length]);
        }
        Ok(hex::encode(hash.finalize()))
    });
    hash.await.unwrap_or_else(|error| Err(io::Error::other(error))).map(Json).map_err(failed)
}

/// Listens on the TCP port with the number of the tunnels' port.
pub(super) async fn offer(mut config: watch::Receiver<Option<Config>>) -> Result<(), watch::error::RecvError> {
    // Downloads continue when the settings change.
    let mut downloads = JoinSet::new();
    loop {
        let open = config.borrow_and_update().as_ref().and_then(|config| {
            let end = config.invitations.iter().map(|invitation| invitation.expires_at).max()?;
            Some((config.interface.port, Duration::try_from(end.duration_since(Timestamp::now())).ok()?))
        });
        let serving = async {
            if let Some((port, time)) = open
                && let Ok(Err(error)) = timeout(time, serve(port, &mut downloads)).await
            {
                tracing::warn!(%error, port, "cannot offer the program to invited machines");
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            // The listener is opened again if it is still needed.
            changed = config.changed() => changed?,
            () = serving => {}
        }
    }
}

async fn serve(port: u16, downloads: &mut JoinSet<()>) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    loop {
        let (client, _) = listener.accept().await?;
        while downloads.try_join_next().is_some() {}
        if downloads.len() < DOWNLOADS_MAX {
            // The client notices a failure by the hash.
            downloads.spawn(async move { drop(timeout(DOWNLOAD_TIMEOUT, respond(client)).await) });
        }
    }
}

async fn respond(mut client: TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new((&mut client).take(REQUEST_BYTES_MAX)).lines();
    let request = async {
        let first = lines.next_line().await?.unwrap_or_default();
        // Closing a socket with unread data discards the end of the response.
        while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
        Ok::<_, io::Error>(first)
    };
    if !timeout(REQUEST_TIMEOUT, request).await??.starts_with("GET /muster ") {
        return client.write_all(b"HTTP/1.0 404 Not Found\r\nContent-Length: 0\r\n\r\n").await;
    }
    let program = tokio::fs::File::open(PROGRAM).await?;
    let head = format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", program.metadata().await?.len());
    client.write_all(head.as_bytes()).await?;
    tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, program), &mut client).await.map(drop)
}
