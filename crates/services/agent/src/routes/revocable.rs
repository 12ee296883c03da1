//! A connection that fails as soon as its peer is no longer trusted, whichever task has it by then.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::identity::TrustWatch;

pub(crate) struct Revocable<S> {
    stream: S,
    /// `None` once the trust has ended.
    ending: Option<BoxFuture<'static, ()>>,
}

/// The peer's own certificate among those that it has sent.
pub(crate) fn own_certificate(shown: Option<&[CertificateDer<'_>]>) -> Vec<u8> {
    shown.and_then(<[_]>::first).map(|certificate| certificate.to_vec()).unwrap_or_default()
}

impl<S: Unpin> Revocable<S> {
    pub(crate) fn new(stream: S, certificate: Vec<u8>, trust: TrustWatch) -> Self {
        Self { stream, ending: Some(trust.ended(certificate).boxed()) }
    }

    fn checked(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if self.ending.as_mut().is_none_or(|ending| ending.poll_unpin(context).is_ready()) {
            self.ending = None;
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer's CA is no longer trusted"));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked(context)?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.checked(context)?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
