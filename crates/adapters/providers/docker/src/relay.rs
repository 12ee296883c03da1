//! Carries a connection over the input and output of a program in a container.
//!
//! If that program exits while input is on its way to it, the engine resets the stream and output can be lost. So it stays until
//! the owner has closed the connection, and announces the end of its output by printing the total length to stderr.

use std::io;

use muster_containers::Frames;
use muster_task::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::inside::{CONNECTED, FAILURES, LENGTH};

const BUFFER_BYTES: usize = 32 * 1024;

/// A program in a container that has connected.
pub(crate) struct Relay<T> {
    io: T,
    output: Output,
}

#[derive(Default)]
struct Output {
    frames: Frames,
    /// What has not been passed on yet.
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl Output {
    /// Returns false at the end of the stream.
    async fn read(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<bool> {
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        from.read_buf(&mut buffer).await?;
        self.frames.feed(&buffer, |stream, data| match stream {
            Stream::Stdout => self.stdout.extend_from_slice(data),
            Stream::Stderr => self.stderr.extend_from_slice(data),
        });
        self.stderr.truncate(BUFFER_BYTES);
        Ok(!buffer.is_empty())
    }

    /// It may arrive before the last of the data. A program that is killed sends none.
    fn length(&self) -> Option<usize> {
        str::from_utf8(&self.stderr).ok()?.strip_prefix(LENGTH)?.strip_suffix('\n')?.parse().ok()
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Relay<T> {
    /// Returns when the program has reported success.
    pub(crate) async fn open(mut io: T) -> io::Result<Self> {
        let mut output = Output::default();
        while output.stdout.first() != Some(&CONNECTED) {
            if !output.read(&mut io).await? {
                return Err(refusal(&String::from_utf8_lossy(&output.stderr)));
            }
        }
        output.stdout.remove(0);
        Ok(Self { io, output })
    }

    pub(crate) async fn carry(self, owner: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let Self { io, mut output } = self;
        let (mut from_container, mut to_container) = tokio::io::split(io);
        let (mut from_owner, mut to_owner) = tokio::io::split(owner);
        let up = async {
            // Even if the program takes no more input, the rest of its output must arrive.
            tokio::io::copy(&mut from_owner, &mut to_container).await.ok();
            to_container.shutdown().await.ok();
            tokio::io::copy(&mut from_owner, &mut tokio::io::sink()).await?;
            std::future::pending().await
        };
        let down = async {
            let mut passed = 0;
            loop {
                to_owner.write_all(&output.stdout).await?;
                passed += std::mem::take(&mut output.stdout).len();
                if output.length() == Some(passed) || !output.read(&mut from_container).await? {
                    break;
                }
            }
            // The owner may have closed the connection already.
            to_owner.shutdown().await.ok();
            tokio::io::copy(&mut from_container, &mut tokio::io::sink()).await.map(drop)
        };
        tokio::select! {
            // The connection is over when the owner's side fails, or the program has exited.
            result = up => result,
            result = down => result,
        }
    }
}

/// Turns the message of the program in the container into the error that a direct connection would return.
fn refusal(complaint: &str) -> io::Error {
    let marked =
        FAILURES.iter().find_map(|(mark, kind)| Some(io::Error::new(*kind, complaint.strip_prefix(mark)?.trim())));
    marked.unwrap_or_else(|| unmarked_refusal(complaint))
}

/// The same for the words of the container engine.
fn unmarked_refusal(complaint: &str) -> io::Error {
    let said = complaint.trim().trim_start_matches("agent: ");
    let kinds = [
        ("refused", io::ErrorKind::ConnectionRefused),
        ("unreachable", io::ErrorKind::HostUnreachable),
        ("timed out", io::ErrorKind::TimedOut),
    ];
    let kind = kinds.iter().find(|(word, _)| said.contains(word)).map_or(io::ErrorKind::Other, |(_, kind)| *kind);
    let words = if said.is_empty() { "the container ended the connection" } else { said };
    io::Error::new(kind, words.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(stream: u8, data: &str) -> Vec<u8> {
        [&[stream, 0, 0, 0, 0, 0, 0, u8::try_from(data.len()).unwrap()], data.as_bytes()].concat()
    }

    #[test]
    fn the_mark_decides_the_kind_of_a_failure() {
        assert_eq!(refusal("error=timeout refused to answer\n").kind(), io::ErrorKind::TimedOut);
        assert_eq!(refusal("agent: Connection refused\n").kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test]
    async fn output_arrives_although_the_program_has_exited_before_the_last_input() {
        let (ours, mut program) = tokio::io::duplex(100);
        let (theirs, mut owner) = tokio::io::duplex(1);
        program.write_all(&frame(1, "+answer")).await.unwrap();
        drop(program);
        let mut received = String::new();
        let talk = async {
            owner.write_all(b"late input").await?;
            owner.read_to_string(&mut received).await
        };
        tokio::try_join!(Relay::open(ours).await.unwrap().carry(theirs), talk).unwrap();
        assert_eq!(received, "answer");
    }

    #[tokio::test]
    async fn the_owner_can_still_send_after_the_end_of_the_output() {
        let (ours, mut program) = tokio::io::duplex(100);
        let (theirs, mut owner) = tokio::io::duplex(100);
        program.write_all(&[frame(1, "+ans"), frame(2, &format!("{LENGTH}6\n"))].concat()).await.unwrap();
        let relay = Relay::open(ours).await.unwrap();
        let talk = async move {
            let mut received = String::new();
            program.write_all(&frame(1, "wer")).await?;
            owner.read_to_string(&mut received).await?;
            owner.write_all(b", thanks").await?;
            drop(owner);
            program.read_to_string(&mut received).await.map(|_| received)
        };
        assert_eq!(tokio::try_join!(relay.carry(theirs), talk).unwrap().1, "answer, thanks");
    }
}
