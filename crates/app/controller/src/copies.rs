//! Receives the content of the trees and large files that a client's command needs; see `muster_remote::copies`.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use muster_api::{COMMAND_BYTES_MAX, FRAME_BYTES_MAX, Frame, FrameKind, Permission};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cloudinit::content::{Content, FILE_BYTES_MAX};
use muster_cluster::context::Context;
use muster_cluster::versions::copy_list::{CopyList, ROUNDS, Round, SENT_CONTENT};
use muster_server::Caller;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The longest pause of a client.
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// The connection of a client whose request has been read.
pub(crate) struct Client<'a, R, W> {
    pub(crate) reader: &'a mut R,
    /// What has been read, but not used.
    pub(crate) buffer: &'a mut BytesMut,
    pub(crate) writer: &'a mut W,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Client<'_, R, W> {
    /// Adds the content to the files in `root`. The command verifies the hashes when it reads it.
    pub(crate) async fn receive_copies(
        &mut self,
        root: &Path,
        caller: &Caller,
        context: &Context,
    ) -> Result<(), Failure> {
        let Some(mut list) = CopyList::read(root)? else { return Ok(()) };
        let may_operate = caller.role.may(Permission::Operate);
        if !may_operate {
            // A reader could otherwise get a stored file by its hash, or learn that it exists.
            list.cluster = None;
            list.needed.get_or_insert_with(BTreeSet::new);
            list.write(root)?;
        }
        let folder = root.join(SENT_CONTENT);
        muster_stdx::create_private_dir(&folder)?;

        for round in ROUNDS {
            let (list, place, context) = (list.clone(), root.to_owned(), context.clone());
            let lacking = tokio::task::spawn_blocking(move || list.lacking(round, &place, &context));
            let lacking = lacking.await.map_err(anyhow::Error::from)??;
            check_sizes(&lacking, may_operate && round == Round::Files)?;
            self.ask_for(&lacking).await?;
            for content in lacking {
                self.receive(content, &folder.join(content.hash.to_string())).await?;
            }
        }
        Ok(())
    }

    async fn ask_for(&mut self, contents: &[Content]) -> io::Result<()> {
        let mut wire = BytesMut::new();
        for part in serde_json::to_vec(contents)?.chunks(FRAME_BYTES_MAX) {
            Frame::new(FrameKind::Request, part.to_vec()).encode(&mut wire);
        }
        Frame::new(FrameKind::Request, Bytes::new()).encode(&mut wire);
        tokio::time::timeout(PAUSE_MAX, self.writer.write_all(&wire)).await??;
        self.writer.flush().await
    }

    /// No frame has bytes of two contents.
    async fn receive(&mut self, content: Content, path: &Path) -> io::Result<()> {
        let mut file = fs_err::tokio::File::create(path).await?;
        let mut left = content.size;
        while left > 0 {
            let Frame { kind, payload } = tokio::time::timeout(PAUSE_MAX, self.next_frame()).await??;
            let rest = left.checked_sub(payload.len() as u64);
            left = rest
                .filter(|_| kind == FrameKind::Request && !payload.is_empty())
                .ok_or_else(|| io::Error::other("the client has sent something other than the files"))?;
            file.write_all(&payload).await?;
        }
        file.flush().await
    }

    async fn next_frame(&mut self) -> io::Result<Frame> {
        loop {
            if let Some(frame) = Frame::decode(self.buffer).map_err(io::Error::other)? {
                return Ok(frame);
            }
            if self.reader.read_buf(&mut *self.buffer).await? == 0 {
                return Err(io::Error::other("the client disconnected"));
            }
        }
    }
}

/// Manifests are read into memory, and a reader may not fill the disk.
fn check_sizes(contents: &[Content], may_be_large: bool) -> Result<(), Failure> {
    let bytes = contents.iter().fold(0, |sum: u64, content| sum.saturating_add(content.size));
    if contents.iter().all(|content| content.size <= FILE_BYTES_MAX)
        && (may_be_large || bytes <= COMMAND_BYTES_MAX as u64)
    {
        return Ok(());
    }
    Err(Failure::new("the files of the command are too large for the controller", "", ExitStatus::BAD_FILE))
}
