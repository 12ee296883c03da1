//! Carries a stream of bytes over a WebSocket, the only two-way connection that browsers offer.

use axum::http::{HeaderMap, HeaderValue, header};
use futures_util::{SinkExt as _, StreamExt as _};
use muster_server::Duplex;
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_util::io::ReaderStream;

const MESSAGE_BYTES_MAX: usize = 1 << 20;
const BUFFER_BYTES: usize = 64 << 10;

/// The headers that accept a request for a WebSocket; `None` if it is no such request.
pub(crate) fn accept(request: &HeaderMap, protocol: &'static str) -> Option<HeaderMap> {
    request.get(header::UPGRADE).filter(|wanted| wanted.as_bytes().eq_ignore_ascii_case(b"websocket"))?;
    let key = derive_accept_key(request.get(header::SEC_WEBSOCKET_KEY)?.as_bytes());
    Some(HeaderMap::from_iter([
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::SEC_WEBSOCKET_ACCEPT, key.try_into().ok()?),
        (header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol)),
    ]))
}

/// Returns the content of binary messages as a stream, and the future that moves it. That ends after the stream was dropped.
pub(crate) fn bytes(connection: impl Duplex) -> (DuplexStream, impl Future<Output = ()>) {
    let (stream, ours) = tokio::io::duplex(BUFFER_BYTES);
    let moving = async move {
        let limit = Some(MESSAGE_BYTES_MAX);
        let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
        let (mut sink, mut messages) =
            WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await.split();
        let (reader, mut writer) = tokio::io::split(ours);
        let receiving = async {
            while let Some(Ok(message)) = messages.next().await {
                if let Message::Binary(data) = message {
                    // Input for a command that has ended is dropped; its last output is still to be sent.
                    writer.write_all(&data).await.ok();
                }
            }
        };
        let sending = async {
            let mut output = ReaderStream::with_capacity(reader, BUFFER_BYTES);
            while let Some(Ok(data)) = output.next().await {
                sink.send(Message::Binary(data)).await?;
            }
            sink.close().await
        };
        tokio::select! {
            // The browser is gone, so nothing can be sent any more.
            () = receiving => {}
            // Everything was sent, and further input has no reader.
            _ = sending => {}
        }
    };
    (stream, moving)
}
