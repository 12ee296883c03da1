//! Sends a controller the content of the trees and large files that a command needs, as far as it lacks that.
//!
//! In each round, the controller sends a list of contents as JSON, and the client their bytes in that order. Both travel
//! in frames of the kind `Request`, and an empty frame ends the list.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_api::{COMMAND_BYTES_MAX, ExecExit, FRAME_BYTES_MAX, Frame, FrameKind, SentFile};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cloudinit::content::Content;
use muster_cluster::context::Context;
use muster_cluster::versions::copy_list::{CopyList, ROUNDS, SENT_CONTENT};
use muster_engine::compile::files::Files;
use muster_transport::ExecStream;

const PROGRESS_EVERY: Duration = Duration::from_secs(5);

pub struct Copies {
    pub(crate) list: CopyList,
    pub(crate) source: Arc<dyn Files>,
}

impl Copies {
    /// Called after the request. Fails with the controller's reason if that refuses the command.
    pub async fn send(&self, stream: &mut ExecStream, context: &Context) -> Result<(), Failure> {
        for _ in ROUNDS {
            let wanted: Vec<Content> = serde_json::from_slice(&receive(stream).await?).map_err(anyhow::Error::from)?;
            let all_bytes: u64 = wanted.iter().map(|content| content.size).sum();
            let mut sent_bytes: u64 = 0;
            let mut reported_at = Instant::now();
            let mut buffer = vec![0; FRAME_BYTES_MAX];
            for content in wanted {
                let mut input = self.source.open(content).map_err(|error| not_sent(&error))?;
                while let length @ 1.. = input.read(&mut buffer).map_err(|error| not_sent(&error))? {
                    if stream.send(Frame::new(FrameKind::Request, buffer[..length].to_vec())).await.is_err() {
                        // The controller may have said why it has closed the connection.
                        return Err(receive(stream).await.err().unwrap_or_else(lost));
                    }
                    sent_bytes += length as u64;
                    if reported_at.elapsed() >= PROGRESS_EVERY {
                        let (done, all) = (sent_bytes >> 20, all_bytes.div_ceil(1 << 20));
                        context.reporter.detail(&format!("Sending files to the controller: {done} of {all} MiB"));
                        reported_at = Instant::now();
                    }
                }
            }
        }
        Ok(())
    }

    /// All content as files of one request, for clients of the API.
    pub fn as_files(&self) -> Result<Vec<SentFile>, Failure> {
        let mut contents = BTreeSet::new();
        for root in self.list.roots() {
            contents.extend(root.contents(&*self.source)?);
        }
        let encoded_bytes: u64 = contents.iter().map(|content| content.size.div_ceil(3) * 4).sum();
        if encoded_bytes > COMMAND_BYTES_MAX as u64 {
            let message = format!("the files are too large for a request of {} MiB", COMMAND_BYTES_MAX >> 20);
            return Err(Failure::usage(message, "use `muster up`, which sends them in pieces"));
        }

        let file = |content: Content| {
            let path = Path::new("/").join(SENT_CONTENT).join(content.hash.to_string());
            let bytes = self.source.bytes(content).map_err(|error| not_sent(&error))?;
            Ok(SentFile { path, content: BASE64_STANDARD.encode(bytes) })
        };
        contents.into_iter().map(file).collect()
    }
}

/// The next list of the controller.
async fn receive(stream: &mut ExecStream) -> Result<Vec<u8>, Failure> {
    let mut text = Vec::new();
    loop {
        let frame = stream.recv().await.ok().flatten().ok_or_else(lost)?;
        match frame.kind {
            FrameKind::Request if frame.payload.is_empty() => return Ok(text),
            FrameKind::Request => text.extend_from_slice(&frame.payload),
            FrameKind::Exit => {
                let exit: ExecExit = serde_json::from_slice(&frame.payload).map_err(anyhow::Error::from)?;
                let status = ExitStatus(u8::try_from(exit.code).unwrap_or(1));
                return Err(exit.error.map_or_else(lost, |error| Failure::new(error, "", status)));
            }
            _ => return Err(lost()),
        }
    }
}

fn lost() -> Failure {
    let message = "lost the connection to the controller while sending files";
    Failure::new(message, "nothing was changed: run the command again", ExitStatus::UNREACHABLE)
}

fn not_sent(error: &std::io::Error) -> Failure {
    Failure::new(
        format!("a file cannot be sent to the controller: {error}"),
        "run the command again",
        ExitStatus::FAILED,
    )
}
