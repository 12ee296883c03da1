//! A small HTTP server whose answers come from a function. It handles one request at a time.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::socket::{Shutdown, shutdown};

/// Ends when it is dropped.
pub struct HttpMock {
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Clone)]
pub struct Received {
    pub method: String,
    /// With the query.
    pub path: String,
    pub body: Vec<u8>,
    pub peer: IpAddr,
    headers: BTreeMap<String, String>,
}

impl Received {
    /// By its name in lower case; empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

impl HttpMock {
    /// `answer` returns the status and the body.
    pub fn start(address: &str, answer: impl Fn(&Received) -> (u16, Vec<u8>) + Send + 'static) -> Self {
        let listener = TcpListener::bind(address).expect("the address is free");
        let accepting = listener.try_clone().expect("a descriptor can be copied");
        let thread = std::thread::spawn(move || {
            while let Ok((mut stream, _)) = accepting.accept() {
                // Clients are killed at any time.
                let Ok(request) = read(&stream) else { continue };
                let (status, body) = answer(&request);
                let date = jiff::Timestamp::now().strftime("%a, %d %b %Y %T GMT");
                let head = format!(
                    "HTTP/1.1 {status} \r\ndate: {date}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                stream.write_all(&[head.into_bytes(), body].concat()).ok();
            }
        });
        Self { listener, thread: Some(thread) }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.listener.local_addr().expect("it is bound"))
    }
}

impl Drop for HttpMock {
    fn drop(&mut self) {
        shutdown(self.listener.as_raw_fd(), Shutdown::Both).ok();
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn read(stream: &TcpStream) -> io::Result<Received> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let lines = lines.collect::<io::Result<Vec<String>>>()?;
    let (first, rest) = lines.split_first().ok_or(io::ErrorKind::UnexpectedEof)?;
    let [method, path] = [0, 1].map(|at| first.split(' ').nth(at).unwrap_or_default().to_owned());
    let headers = rest
        .iter()
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()));
    let mut request =
        Received { method, path, body: Vec::new(), peer: stream.peer_addr()?.ip(), headers: headers.collect() };
    request.body = vec![0; request.header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut request.body)?;
    Ok(request)
}
