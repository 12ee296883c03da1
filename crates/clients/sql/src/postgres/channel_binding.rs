//! Binds the log-in to the certificate of a stream that is encrypted already (RFC 5929, `tls-server-end-point`).

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// The hash of the server's certificate.
#[derive(Default)]
pub(super) struct Binding(Option<Vec<u8>>);

pub(super) struct BoundStream<S> {
    stream: S,
    binding: Binding,
}

impl Binding {
    pub(super) fn of(certificate: &[u8]) -> Self {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return Self(None) };
        // The digest of the signature, for RSA and ECDSA.
        let algorithm = match parsed.signature_algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &SHA384,
            "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &SHA512,
            _ => &SHA256,
        };
        Self(Some(digest(algorithm, certificate).as_ref().to_vec()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsConnect<S> for Binding {
    type Stream = BoundStream<S>;
    type Error = Infallible;
    type Future = Ready<Result<BoundStream<S>, Infallible>>;

    fn connect(self, stream: S) -> Self::Future {
        ready(Ok(BoundStream { stream, binding: self }))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream for BoundStream<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.binding.0.clone().map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BoundStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BoundStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
