//! Timeouts and size limits for requests to an agent.

use std::time::Duration;

#[derive(Debug, Clone)]
pub struct Limits {
    pub connect: Duration,
    pub handshake: Duration,
    /// From the last byte of a request to the head of the response.
    pub answer: Duration,
    /// A stream without data for this long is considered dead: agents send a blank line every ten seconds.
    pub silence: Duration,
    /// One line of a stream.
    pub line_bytes: usize,
    /// A complete response that is not a stream, such as the status of a node with the most steps.
    pub reply_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(5),
            handshake: Duration::from_secs(5),
            answer: Duration::from_secs(20),
            silence: Duration::from_secs(45),
            line_bytes: 1024 * 1024,
            reply_bytes: 32 * 1024 * 1024,
        }
    }
}
