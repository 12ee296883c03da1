//! Sends a node the content that its document names and that it lacks.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Read};
use std::time::Duration;

use muster_api::content::{MISSING_CONTENT, MissingRequest, Piece};
use muster_cloudinit::content::{Content, ContentHash};
use muster_cloudinit::{Document, Withheld};
use muster_stdx::Backoff;
use muster_store::NodeRecord;
use muster_types::Phase;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::agents::link::{AgentLink, LinkError};
use crate::compile::files::Root;
use crate::content::{ContentError, Contents};
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};
use crate::stored::{self, Applied};

/// Of one request, with the headers of its pieces.
const REQUEST_BYTES: usize = 1 << 20;
/// For one request, on a slow link that all others share.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(5);
/// How often the connection may break before the node has one more whole file.
const BREAKS_MAX: u32 = 30;
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The requests that are in memory at a time, for all nodes of all runs.
static REQUESTS: Semaphore = Semaphore::const_new(16);

/// One supply of one node, over all connections that it needs.
struct Supply<'a> {
    link: &'a (dyn AgentLink + 'static),
    contents: Contents,
    roots: BTreeSet<Root>,
    /// Since the node has last received a whole file: when the connection has first broken, and how often.
    breaks: Option<(Instant, u32)>,
    reported_at: Instant,
    has_reported: bool,
}

/// Contents that are cut into the bodies of requests.
struct Outbox {
    contents: Contents,
    waiting: VecDeque<Content>,
    /// The content that has not fitted into the last request, with its offset.
    begun: Option<(Content, u64, Box<dyn Read + Send>)>,
    bytes_taken: u64,
}

enum Trouble {
    Link(LinkError),
    Stop(Stop),
}

/// A document that takes rights out of files is sent even without its content. The node ends access before any step can fail.
pub(super) async fn supply(
    node: &mut NodeRun<'_>,
    link: &(dyn AgentLink + 'static),
    document: &Document,
) -> Result<(), Stop> {
    match send_all(node, link, document).await {
        Err(Stop::Node(fault)) if may_end_rights(&node.record, document) => {
            let message = format!("{}; it gets its configuration all the same, which ends access", fault.reason);
            node.run.emitter.warn(Some(node.name()), message).await;
            Ok(())
        }
        result => result,
    }
}

fn may_end_rights(record: &NodeRecord, next: &Document) -> bool {
    match stored::applied(record) {
        Applied::Nothing => false,
        Applied::Unreadable => true,
        Applied::Known(applied) => Withheld::between(&applied.steps, &next.steps, next.prunes).needs_steps(),
    }
}

async fn send_all(node: &mut NodeRun<'_>, link: &(dyn AgentLink + 'static), document: &Document) -> Result<(), Stop> {
    let roots: BTreeSet<Root> = document.copies().map(Root::of).collect();
    if roots.is_empty() {
        return Ok(());
    }
    let contents = Contents::of(node.run.config, node.run.desired_state);
    let mut supply = Supply { link, contents, roots, breaks: None, reported_at: Instant::now(), has_reported: false };

    let limits = &node.run.config.limits;
    let (pause_first, pause_longest, patience) = (limits.pause_first, limits.pause_longest, limits.reach);
    let mut backoff = Backoff::new(pause_first, pause_longest);
    loop {
        let error = match supply.send_missing(node).await {
            Ok(()) => break,
            Err(Trouble::Stop(stop)) => return Err(stop),
            Err(Trouble::Link(error)) => error,
        };
        let (since, count) = supply.breaks.unwrap_or_else(|| (Instant::now(), 0));
        supply.breaks = Some((since, count + 1));
        let is_hopeless = !error.is_temporary() || count >= BREAKS_MAX || since.elapsed() > patience;
        let Some(pause) = backoff.pause_before_deadline().filter(|_| !is_hopeless) else {
            return Err(not_received(&error).into());
        };
        if count == 0 {
            supply.report(node, &format!("its agent: {error}")).await;
        }
        node.wait_for_agent(pause).await?;
    }
    if supply.has_reported {
        node.enter(Phase::Configuring, "").await;
    }
    Ok(())
}

impl Supply<'_> {
    /// A missing manifest hides the files of its tree, so the node is asked until it lacks nothing.
    async fn send_missing(&mut self, node: &mut NodeRun<'_>) -> Result<(), Trouble> {
        let mut sent: BTreeSet<ContentHash> = BTreeSet::new();
        loop {
            let missing = self.ask().await?;
            if missing.is_empty() {
                return Ok(());
            }
            if missing.iter().any(|content| !sent.insert(content.hash)) {
                let reason = "it lacks a file that it has just received".to_owned();
                return Err(Trouble::Link(LinkError::Untrusted { reason }));
            }
            self.send(node, missing).await?;
        }
    }

    /// A node gets only what its document names, whatever it asks for.
    async fn ask(&self) -> Result<Vec<Content>, Trouble> {
        let hashes = |is_tree: bool| -> Vec<String> {
            let roots = self.roots.iter().filter(|root| root.is_tree == is_tree);
            roots.map(|root| root.content.hash.to_string()).collect()
        };
        let request = MissingRequest { files: hashes(false), trees: hashes(true) };
        let answer = in_time(self.link.ask(&MISSING_CONTENT, &request)).await?;
        let unknown =
            || Trouble::Link(LinkError::Untrusted { reason: "it asks for a file that is not meant for it".to_owned() });
        let mut asked: BTreeSet<ContentHash> =
            answer.missing.iter().map(|hash| hash.parse()).collect::<Result<_, _>>().map_err(|_| unknown())?;

        let mut missing: Vec<Content> =
            self.roots.iter().map(|root| root.content).filter(|content| asked.remove(&content.hash)).collect();
        for root in self.roots.iter().filter(|root| root.is_tree) {
            if !asked.is_empty() {
                let manifest = self.contents.manifest(root.content)?;
                missing.extend(manifest.contents().filter(|content| asked.remove(&content.hash)));
            }
        }
        if asked.is_empty() { Ok(missing) } else { Err(unknown()) }
    }

    async fn send(&mut self, node: &mut NodeRun<'_>, missing: Vec<Content>) -> Result<(), Trouble> {
        let all_bytes: u64 = missing.iter().map(|content| content.size).sum();
        let mut outbox =
            Outbox { contents: self.contents.clone(), waiting: missing.into(), begun: None, bytes_taken: 0 };
        while outbox.left() > 0 {
            if self.reported_at.elapsed() >= PROGRESS_EVERY {
                let (done, all) = (outbox.bytes_taken >> 20, all_bytes.div_ceil(1 << 20));
                self.report(node, &format!("its files: {done} of {all} MiB")).await;
            }

            let left = outbox.left();
            let _permit = REQUESTS.acquire().await;
            let reading = tokio::task::spawn_blocking(move || outbox.next_body().map(|body| (outbox, body)));
            let (rest, body) = reading.await.map_err(|error| ContentError(error.into()))??;
            outbox = rest;
            node.run.hold.check().map_err(|error| Trouble::Stop(error.into()))?;
            in_time(self.link.put_content(body)).await?;
            if outbox.left() < left {
                self.breaks = None;
            }
        }
        Ok(())
    }

    async fn report(&mut self, node: &mut NodeRun<'_>, waiting_for: &str) {
        node.enter(Phase::Configuring, waiting_for).await;
        self.reported_at = Instant::now();
        self.has_reported = true;
    }
}

impl Outbox {
    fn left(&self) -> usize {
        self.waiting.len() + usize::from(self.begun.is_some())
    }

    /// Blocks.
    fn next_body(&mut self) -> Result<Vec<u8>, ContentError> {
        let mut body = Vec::new();
        while let Some(room @ 1..) = REQUEST_BYTES.checked_sub(body.len() + Piece::HEADER_BYTES) {
            let (content, offset, mut input) = match self.begun.take() {
                Some(begun) => begun,
                None => {
                    let Some(content) = self.waiting.pop_front() else { break };
                    (content, 0, self.contents.open_for_node(content)?)
                }
            };
            let mut bytes = vec![0; room.min(usize::try_from(content.size - offset).unwrap_or(usize::MAX))];
            input.read_exact(&mut bytes).map_err(ContentError)?;

            let end = offset + bytes.len() as u64;
            self.bytes_taken += bytes.len() as u64;
            Piece { hash: content.hash.to_string(), size: content.size, offset, bytes }.encode(&mut body);
            self.begun = (end < content.size).then_some((content, end, input));
        }
        Ok(body)
    }
}

impl From<ContentError> for Trouble {
    fn from(error: ContentError) -> Self {
        let hint = if error.0.kind() == io::ErrorKind::NotFound {
            "run `muster up` with the files that the node is to have"
        } else {
            "run the same command again"
        };
        Self::Stop(Fault::new(error.to_string(), hint).into())
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T, LinkError>>) -> Result<T, Trouble> {
    let late = |_| Err(LinkError::Unreachable { reason: "no answer in time".to_owned() });
    timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(late).map_err(Trouble::Link)
}

fn not_received(error: &LinkError) -> Fault {
    let hint = match error {
        LinkError::Refused { hint, .. } if !hint.is_empty() => hint.clone(),
        _ => {
            "check the node with `muster status`, then run `muster up` again; it keeps the files that it has".to_owned()
        }
    };
    Fault::new(format!("it has not received its files: {error}"), hint)
}
