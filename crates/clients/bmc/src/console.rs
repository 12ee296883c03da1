//! Reads a serial console from `ipmitool sol activate`.

use std::io;
use std::pin::Pin;
use std::process::Stdio;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use muster_stdx::{OnError, Supervisor};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::BmcError;
use crate::ipmi::last_lines;

/// ipmitool does not flush its confirmation, so a session counts as open if it has not ended within this time.
const OPENING: Duration = Duration::from_secs(2);
const CLOSING: Duration = Duration::from_secs(5);
const BANNER: &[u8] = b"[SOL Session operational.  Use ~? for help]\n";

/// What a machine prints from now on; serial over LAN has no history. Nothing is typed. When this is dropped, or the process ends,
/// ipmitool finds its input closed and frees the BMC's only console session.
#[derive(Debug)]
pub struct Console {
    output: mpsc::Receiver<Bytes>,
    /// ipmitool's errors, when it has ended.
    ended: oneshot::Receiver<String>,
}

impl Console {
    pub(crate) async fn open(mut command: Command, bmc: String) -> Result<Self, BmcError> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(|source| BmcError::Ipmitool { source })?;
        let ((sender, output), (end, mut ended)) = (mpsc::channel(256), oneshot::channel());
        Supervisor::new().spawn("serial console", OnError::Log, async move {
            end.send(relay(child, sender).await?).ok();
            io::Result::Ok(())
        });
        let Ok(errors) = timeout(OPENING, &mut ended).await else { return Ok(Self { output, ended }) };
        let errors = errors.unwrap_or_default();
        Err(if errors.contains("already active") {
            BmcError::ConsoleInUse { bmc }
        } else {
            BmcError::Refused { bmc, action: "open the serial console", message: last_lines(&errors) }
        })
    }

    /// The next bytes; `None` when the session has ended. Dropping the future loses nothing.
    pub async fn read(&mut self) -> Option<Bytes> {
        self.output.recv().await
    }

    /// Ends the session, and waits until another one can be opened.
    pub async fn close(self) {
        drop(self.output);
        self.ended.await.ok();
    }
}

impl Stream for Console {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.output.poll_recv(context)
    }
}

/// Returns what ipmitool has printed as errors.
async fn relay(mut child: Child, sender: mpsc::Sender<Bytes>) -> io::Result<String> {
    let (Some(input), Some(mut output), Some(errors)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    let copy = async move {
        tokio::select! {
            // Either the output has ended, or nobody wants it.
            () = forward(&mut output, &sender) => {}
            () = sender.closed() => {}
        }
        drop(input);
        // With its output closed, ipmitool would be killed by SIGPIPE before it has logged out.
        let finished = async {
            tokio::io::copy(&mut output, &mut tokio::io::sink()).await.ok();
            child.wait().await
        };
        if timeout(CLOSING, finished).await.is_err() {
            child.kill().await.ok();
        }
    };
    Ok(tokio::join!(copy, beginning(errors)).1)
}

async fn forward(output: &mut (impl AsyncRead + Unpin), sender: &mpsc::Sender<Bytes>) {
    let mut buffer = vec![0; 4096];
    while let Ok(length @ 1..) = output.read(&mut buffer).await {
        let bytes = buffer[..length].strip_prefix(BANNER).unwrap_or(&buffer[..length]);
        if !bytes.is_empty() && sender.send(Bytes::copy_from_slice(bytes)).await.is_err() {
            break;
        }
    }
}

/// Reads everything, and keeps the first kilobytes.
async fn beginning(mut errors: impl AsyncRead + Unpin) -> String {
    let mut kept = Vec::new();
    (&mut errors).take(4096).read_to_end(&mut kept).await.ok();
    tokio::io::copy(&mut errors, &mut tokio::io::sink()).await.ok();
    String::from_utf8_lossy(&kept).into_owned()
}
