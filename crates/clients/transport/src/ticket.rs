//! Tickets: a node issues one to an operator over mutual TLS, and later returns its status to the holder without another
//! handshake. A handshake costs both ends together almost a millisecond of CPU time, a ticket a few microseconds.
//!
//! The request is `MARK | id | nonce | tag`, the response `length (u32, big endian) | nonce | status as JSON | tag`. Both are
//! sealed with AES-256-GCM under the ticket's key. The response is bound to the request, so an old one is not accepted.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::{hmac, rand};
use muster_api::Ticket;
use muster_stdx::write_whole;
use muster_types::{NodeName, Redacted, SignedDuration, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// No TLS record begins with this byte.
const MARK: u8 = b'?';
const ID_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
const QUESTION_BYTES: usize = 1 + ID_BYTES + NONCE_LEN + TAG_BYTES;
/// A ticket expires after this time, or earlier with either side's certificate.
const LIFETIME: SignedDuration = SignedDuration::from_hours(24);

/// The node's side. It stores no tickets: their keys are derived from their ids and a secret that the agent creates at startup.
#[derive(Debug)]
pub struct TicketIssuer {
    secret: Mutex<hmac::Key>,
}

/// The beginning of a connection.
pub enum Opening {
    /// The holder of a valid ticket requests the status.
    Question(Question),
    /// Anything else. Nothing was read from the connection.
    Other(TcpStream),
}

/// A request that waits for its response.
pub struct Question {
    tcp: TcpStream,
    text: [u8; QUESTION_BYTES],
    key: RandomizedNonceKey,
}

impl TicketIssuer {
    pub fn new() -> io::Result<Self> {
        let secret = hmac::Key::generate(hmac::HMAC_SHA256, &rand::SystemRandom::new());
        Ok(Self { secret: Mutex::new(secret.map_err(io::Error::other)?) })
    }

    /// Ends all tickets that were issued so far.
    pub fn revoke_all(&self) -> io::Result<()> {
        *self.secret.lock() = Self::new()?.secret.into_inner();
        Ok(())
    }

    /// Issues a ticket to an operator. `until` is when the first of both certificates expires.
    pub fn issue(&self, now: Timestamp, until: Timestamp) -> io::Result<Ticket> {
        let until = now.saturating_add(LIFETIME).unwrap_or(now).min(until);
        let mut id = [0; ID_BYTES];
        let (time, random) = id.split_at_mut(8);
        time.copy_from_slice(&until.as_second().to_be_bytes());
        rand::fill(random).map_err(io::Error::other)?;
        Ok(Ticket { id, key: self.key(&id), until })
    }

    fn key(&self, id: &[u8]) -> Redacted<[u8; 32]> {
        let mut key = [0; 32];
        key.copy_from_slice(hmac::sign(&self.secret.lock(), id).as_ref());
        Redacted::new(key)
    }

    /// Examines the beginning of a connection. An error is a request that gets no response: its ticket is another agent's, or
    /// expired.
    pub async fn open(&self, mut tcp: TcpStream, now: Timestamp) -> io::Result<Opening> {
        let mut first = [0];
        if tcp.peek(&mut first).await? == 0 || first != [MARK] {
            return Ok(Opening::Other(tcp));
        }
        let mut text = [0; QUESTION_BYTES];
        tcp.read_exact(&mut text).await?;
        let (id, sealed) = text[1..].split_at(ID_BYTES);
        let until = id.first_chunk().map_or(0, |time| i64::from_be_bytes(*time));
        let key = cipher(&self.key(id))?;
        unseal(&key, &text[..=ID_BYTES], &mut sealed.to_vec())?;
        if until < now.as_second() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the ticket has expired"));
        }
        Ok(Opening::Question(Question { tcp, text, key }))
    }
}

impl Question {
    pub async fn answer(mut self, status: Vec<u8>) -> io::Result<()> {
        let sealed = seal(&self.key, &self.text, status)?;
        let length = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        let answer = [&length.to_be_bytes(), sealed.as_slice()].concat();
        self.tcp.write_all(&answer).await?;
        self.tcp.shutdown().await
    }
}

/// The owner's side: returns the status as JSON.
pub(crate) async fn ask(ticket: &Ticket, tcp: &mut TcpStream, bytes_max: usize) -> io::Result<Vec<u8>> {
    let key = cipher(&ticket.key)?;
    let mut question = [&[MARK], ticket.id.as_slice()].concat();
    let sealed = seal(&key, &question, Vec::new())?;
    question.extend(sealed);
    tcp.write_all(&question).await?;
    let length = usize::try_from(tcp.read_u32().await?).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the response is too long"));
    }
    let mut answer = vec![0; length];
    tcp.read_exact(&mut answer).await?;
    unseal(&key, &question, &mut answer)?;
    Ok(answer)
}

/// The tickets of an owner. They are written to the file when this is dropped.
pub(crate) struct Tickets {
    file: Option<PathBuf>,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    by_node: BTreeMap<NodeName, Ticket>,
    changed: bool,
}

impl Tickets {
    /// A file that cannot be read counts as empty: this only costs time.
    pub(crate) fn open(file: Option<PathBuf>) -> Self {
        let text = file.as_ref().and_then(|file| fs_err::read(file).ok());
        let by_node = text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        Self { file, held: Mutex::new(Held { by_node, changed: false }) }
    }

    pub(crate) fn of(&self, node: &NodeName) -> Option<Ticket> {
        self.held().by_node.get(node).filter(|ticket| ticket.until > Timestamp::now()).cloned()
    }

    pub(crate) fn keep(&self, node: &NodeName, ticket: Ticket) {
        let mut held = self.held();
        held.by_node.insert(node.clone(), ticket);
        held.changed = true;
    }

    pub(crate) fn forget(&self, node: &NodeName) {
        self.held().by_node.remove(node);
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }
}

impl Drop for Tickets {
    fn drop(&mut self) {
        let now = Timestamp::now();
        let held = self.held.get_mut();
        if let (Some(file), true) = (&self.file, held.changed) {
            held.by_node.retain(|_, ticket| ticket.until > now);
            // The folder may have been deleted with its cluster.
            serde_json::to_vec(&held.by_node).ok().and_then(|text| write_whole(file, &text, 0o600).ok());
        }
    }
}

fn cipher(key: &Redacted<[u8; 32]>) -> io::Result<RandomizedNonceKey> {
    RandomizedNonceKey::new(&AES_256_GCM, key.expose()).map_err(io::Error::other)
}

/// Seals as `nonce | text | tag`; `bound` is the additional data that it is bound to.
fn seal(key: &RandomizedNonceKey, bound: &[u8], mut text: Vec<u8>) -> io::Result<Vec<u8>> {
    let nonce = key.seal_in_place_append_tag(Aad::from(bound), &mut text).map_err(io::Error::other)?;
    Ok([nonce.as_ref(), text.as_slice()].concat())
}

/// Replaces the sealed data with the plain text.
fn unseal(key: &RandomizedNonceKey, bound: &[u8], sealed: &mut Vec<u8>) -> io::Result<()> {
    let wrong = || io::Error::new(io::ErrorKind::PermissionDenied, "it was not sealed with the ticket's key");
    let nonce = *sealed.first_chunk::<NONCE_LEN>().ok_or_else(wrong)?;
    sealed.drain(..NONCE_LEN);
    let opened = key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(bound), sealed);
    let length = opened.map_err(|_| wrong())?.len();
    sealed.truncate(length);
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const LONG: SignedDuration = SignedDuration::from_hours(24 * 30);

    /// Both ends of a connection: client and server.
    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (asks, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        (asks.unwrap(), accepted.unwrap().0)
    }

    /// The response to a ticket that is used at this time.
    async fn show(office: &TicketIssuer, ticket: &Ticket, now: Timestamp) -> io::Result<Vec<u8>> {
        let (mut asks, answers) = pair().await;
        let answer = async {
            if let Opening::Question(question) = office.open(answers, now).await? {
                question.answer(b"well".to_vec()).await?;
            }
            io::Result::Ok(())
        };
        let (asked, _) = tokio::join!(ask(ticket, &mut asks, 100), answer);
        asked
    }

    #[tokio::test]
    async fn a_ticket_holds_for_its_office_and_its_time() {
        let (office, now) = (TicketIssuer::new().unwrap(), Timestamp::now());
        let ticket = office.issue(now, now + LONG).unwrap();
        assert_eq!(ticket.until, now + LIFETIME);
        assert_eq!(show(&office, &ticket, now).await.unwrap(), b"well");
        assert_eq!(show(&office, &ticket, now + LIFETIME).await.unwrap(), b"well", "it may be shown again");
        assert!(show(&office, &ticket, now + LIFETIME + SignedDuration::from_secs(1)).await.is_err(), "it is over");
        assert!(show(&TicketIssuer::new().unwrap(), &ticket, now).await.is_err(), "another agent's");
        let short = office.issue(now, now + SignedDuration::from_secs(5)).unwrap();
        assert!(show(&office, &short, now + SignedDuration::from_secs(6)).await.is_err(), "a certificate is over");
        // Extending a ticket's time gives it another key.
        let mut longer = short.clone();
        longer.id[..8].copy_from_slice(&ticket.id[..8]);
        assert!(show(&office, &longer, now).await.is_err());
    }

    #[tokio::test]
    async fn an_answer_to_another_question_is_none() {
        let (office, now) = (TicketIssuer::new().unwrap(), Timestamp::now());
        let ticket = office.issue(now, now + LONG).unwrap();
        let (mut asks, answers) = pair().await;
        let old = async {
            let Opening::Question(mut question) = office.open(answers, now).await.unwrap() else { panic!() };
            question.text[QUESTION_BYTES - 1] ^= 1;
            question.answer(b"well".to_vec()).await.unwrap();
        };
        let (asked, ()) = tokio::join!(ask(&ticket, &mut asks, 100), old);
        assert_eq!(asked.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }

    #[tokio::test]
    async fn others_are_left_as_they_are() {
        let office = TicketIssuer::new().unwrap();
        let (mut asks, answers) = pair().await;
        asks.write_all(b"\x16\x03\x01").await.unwrap();
        let Opening::Other(mut tcp) = office.open(answers, Timestamp::now()).await.unwrap() else { panic!() };
        let mut begun = [0; 3];
        tcp.read_exact(&mut begun).await.unwrap();
        assert_eq!(&begun, b"\x16\x03\x01");
    }

    #[test]
    fn tickets_are_kept_in_a_private_file() {
        use std::os::unix::fs::PermissionsExt as _;

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tickets");
        let (office, now, node) = (TicketIssuer::new().unwrap(), Timestamp::now(), NodeName::new("web-1").unwrap());
        let ticket = office.issue(now, now + LONG).unwrap();
        let tickets = Tickets::open(Some(file.clone()));
        tickets.keep(&node, ticket.clone());
        tickets.keep(&NodeName::new("web-2").unwrap(), office.issue(now, now - LONG).unwrap());
        drop(tickets);
        assert_eq!(fs_err::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let tickets = Tickets::open(Some(file.clone()));
        assert_eq!(tickets.of(&node), Some(ticket));
        assert_eq!(tickets.held().by_node.len(), 1, "what has ended is not kept");
        fs_err::write(&file, "{").unwrap();
        assert_eq!(Tickets::open(Some(file)).of(&node), None);
    }
}
