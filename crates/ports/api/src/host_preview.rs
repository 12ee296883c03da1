//! What the program itself tells about an existing host whose agent cannot answer.

use serde::{Deserialize, Serialize};

use crate::{ObserveRequest, Observed, Preview, PreviewRequest};

/// The hidden command that reads a request from its standard input, and prints the reply as one line.
pub const COMMAND: &str = "preview-host";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HostRequest {
    pub preview: Option<PreviewRequest>,
    pub observations: Vec<ObserveRequest>,
}

/// On a host whose agent awaits its upgrade, only files are read: there is no preview, and the observations have no steps.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HostReply {
    pub preview: Option<Preview>,
    /// One for each of the request.
    pub observations: Vec<Observed>,
}
