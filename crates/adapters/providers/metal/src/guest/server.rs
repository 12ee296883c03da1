//! A machine's client of the boot service. It tries again for ever, and says why on the console.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use muster_http_api::{ClientSettings, HttpClient, HttpError, Method, Request, Response, StatusCode, header};
use muster_netboot::{Receipt, Report, Stage, routes};
use muster_stdx::{Backoff, chain};
use muster_types::{Mac, Timestamp};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::say;
use crate::messages::{Facts, ServedFile};

/// The clock is left alone if it differs by less.
const CLOCK_TOLERANCE_SECONDS: i64 = 3;

const FINAL: [StatusCode; 3] = [StatusCode::NOT_FOUND, StatusCode::GONE, StatusCode::CONFLICT];

pub(super) struct Server {
    pub(super) address: String,
    pub(super) mac: Mac,
    /// Sent with each report, since the service may have been restarted.
    pub(super) facts: Mutex<Option<Facts>>,
    boot_id: String,
    client: HttpClient,
}

impl Server {
    pub(super) fn of(arguments: &[OsString]) -> io::Result<Self> {
        let word = |index: usize| arguments.get(index).and_then(|word| word.to_str()).unwrap_or_default();
        let (address, mac) = (word(0).to_owned(), word(1).parse().map_err(io::Error::other)?);
        let client = HttpClient::new(ClientSettings { timeout: Duration::from_secs(30), ..ClientSettings::default() });
        Ok(Self { address, mac, facts: Mutex::default(), boot_id: muster_sys::process::boot_id()?, client })
    }

    fn request(&self, method: Method, path: &str) -> Result<Request, HttpError> {
        Request::new(method, &format!("http://{}{path}", self.address))
    }

    async fn send_once(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Response, String> {
        let mut request = self.request(method, path).map_err(|error| chain(&error))?;
        request.headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
        request.body = body.into();
        self.client.send(request).await.map_err(|error| chain(&error))
    }

    /// Returns a success, or an answer that would not change.
    async fn send(&self, method: Method, path: &str, body: &[u8]) -> Response {
        let mut backoff = Backoff::from_millis(200, 10_000).with_jitter();
        loop {
            let cause = match self.send_once(method.clone(), path, body.to_vec()).await {
                Ok(response) if response.status.is_success() => return response,
                Ok(response) if FINAL.contains(&response.status) => return response,
                Ok(response) => format!("{}: {}", response.status, response.text().trim()),
                Err(cause) => cause,
            };
            say(&format!("the boot service at {} does not serve {path}: {cause}", self.address));
            backoff.wait().await;
        }
    }

    fn report_body(&self, stage: Stage, detail: &str) -> Vec<u8> {
        let facts = self.facts.lock().as_ref().map(|facts| serde_json::json!(facts));
        let report = Report { boot_id: self.boot_id.clone(), stage, detail: detail.to_owned(), facts };
        serde_json::to_vec(&report).expect("a report has only strings as keys")
    }

    /// Returns when the service has recorded it; `None` if it has refused it.
    pub(super) async fn report(&self, stage: Stage, detail: &str) -> Option<Receipt> {
        let response = self.send(Method::POST, &routes::report(self.mac), &self.report_body(stage, detail)).await;
        serde_json::from_slice(&response.body).ok().filter(|_| response.status.is_success())
    }

    /// For progress, which must not hold up the work.
    pub(super) async fn report_once(&self, stage: Stage, detail: &str) {
        let (path, body) = (routes::report(self.mac), self.report_body(stage, detail));
        tokio::time::timeout(Duration::from_secs(3), self.send_once(Method::POST, &path, body)).await.ok();
    }

    pub(super) async fn document(&self, name: &str) -> Option<String> {
        let response = self.send(Method::GET, &routes::document(self.mac, name), &[]).await;
        response.status.is_success().then(|| response.text())
    }

    pub(super) async fn saved_state(&self) -> Option<Vec<u8>> {
        let response = self.send(Method::GET, &routes::sealed(self.mac), &[]).await;
        response.status.is_success().then(|| response.body.to_vec())
    }

    pub(super) async fn save_state(&self, encrypted: Vec<u8>) -> Result<(), String> {
        let response = self.send_once(Method::PUT, &routes::sealed(self.mac), encrypted).await?;
        if response.status.is_success() {
            Ok(())
        } else {
            Err(format!("{}: {}", response.status, response.text().trim()))
        }
    }

    /// Continues an interrupted transfer, and repeats one whose result has another hash.
    pub(super) async fn download(&self, file: &ServedFile, path: &Path) -> io::Result<()> {
        let mut backoff = Backoff::from_millis(500, 10_000).with_jitter();
        loop {
            let mut transfer = Transfer { output: fs_err::File::create(path)?, hash: Sha256::new(), bytes: 0 };
            while transfer.bytes < file.bytes {
                if let Err(cause) = self.download_rest(file, &mut transfer).await? {
                    let detail = format!("the download of {} is interrupted: {cause}", file.name);
                    say(&detail);
                    self.report_once(Stage::Downloading, &detail).await;
                    backoff.wait().await;
                }
            }
            if hex::encode(transfer.hash.finalize()) == file.sha256 {
                return Ok(());
            }
            let detail = format!("{} has arrived damaged; check the network card and the memory", file.name);
            say(&detail);
            self.report_once(Stage::Downloading, &detail).await;
            backoff.wait().await;
        }
    }

    /// The inner error is one of the network.
    async fn download_rest(&self, file: &ServedFile, transfer: &mut Transfer) -> io::Result<Result<(), String>> {
        let mut request = self.request(Method::GET, &routes::file(&file.name)).map_err(io::Error::other)?;
        request.headers.insert(header::RANGE, format!("bytes={}-", transfer.bytes).parse().map_err(io::Error::other)?);
        let mut response = match self.client.open(request).await {
            Ok(response) if response.status == StatusCode::PARTIAL_CONTENT => response,
            Ok(response) if response.status == StatusCode::OK && transfer.bytes == 0 => response,
            Ok(response) => return Ok(Err(response.status.to_string())),
            Err(error) => return Ok(Err(chain(&error))),
        };
        let tenth = |bytes: u64| bytes * 10 / file.bytes.max(1);
        while transfer.bytes < file.bytes {
            let piece = match response.next().await {
                Ok(Some(piece)) => piece,
                Ok(None) => return Ok(Err("the file is shorter than announced".to_owned())),
                Err(error) => return Ok(Err(chain(&error))),
            };
            transfer.output.write_all(&piece)?;
            transfer.hash.update(&piece);
            let before = tenth(transfer.bytes);
            transfer.bytes += piece.len() as u64;
            if tenth(transfer.bytes) > before {
                self.report_once(Stage::Downloading, &format!("{} of {} MB", transfer.bytes >> 20, file.bytes >> 20))
                    .await;
            }
        }
        Ok(Ok(()))
    }
}

struct Transfer {
    output: fs_err::File,
    hash: Sha256,
    bytes: u64,
}

/// Takes the time of the service's answer. Certificates and munge need it, and the hardware clock may be years off.
pub(super) fn set_clock(receipt: &Receipt) -> io::Result<()> {
    let (right, own) = (receipt.time, Timestamp::now());
    if (right.as_second() - own.as_second()).abs() > CLOCK_TOLERANCE_SECONDS {
        say(&format!("setting the clock from {own:.0} to {right:.0}"));
        nix::time::clock_settime(
            nix::time::ClockId::CLOCK_REALTIME,
            nix::sys::time::TimeSpec::new(right.as_second(), 0),
        )?;
    }
    Ok(())
}
