//! The client against servers and a proxy that run here: TLS, reuse of connections, limits, retries.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use muster_http_api::{
    AdaptiveRateLimit, ClientCertificate, ClientSettings, HttpClient, HttpError, Method, Proxies, Request, Response,
    RetryPolicy, StatusCode, Trust, Verdict, header,
};
use muster_stdx::{OnError, Supervisor};
use parking_lot::Mutex;
use rcgen::{CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::PrivateKeyDer;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// What a server does with its next request.
enum Answer {
    Status(u16, &'static [(&'static str, &'static str)]),
    Body(usize),
    Nothing,
    CutOff,
}

struct Server {
    address: SocketAddr,
    connections: Arc<AtomicUsize>,
    /// First lines and bodies of requests.
    seen: Arc<Mutex<Vec<String>>>,
    _tasks: Supervisor,
}

impl Server {
    /// Answers 200 with "done" when `answers` are used up.
    async fn start(answers: Vec<Answer>, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("it works on loopback");
        let address = listener.local_addr().expect("it works on loopback");
        let (connections, seen) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
        let answers = Arc::new(Mutex::new(VecDeque::from(answers)));
        let tasks = Supervisor::new();
        let (inner, counted, noted) = (tasks.clone(), Arc::clone(&connections), Arc::clone(&seen));
        tasks.spawn("server", OnError::Log, async move {
            loop {
                let (tcp, _) = listener.accept().await?;
                counted.fetch_add(1, Ordering::Relaxed);
                let (tls, answers, noted) = (tls.clone(), Arc::clone(&answers), Arc::clone(&noted));
                inner.spawn("connection", OnError::Log, async move {
                    match tls {
                        Some(tls) => serve(tls.accept(tcp).await?, answers, noted).await,
                        None => serve(tcp, answers, noted).await,
                    }
                    Ok::<_, io::Error>(())
                });
            }
            #[expect(unreachable_code, reason = "it names the type of the error")]
            Ok::<_, io::Error>(())
        });
        Self { address, connections, seen, _tasks: tasks }
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }
}

async fn serve<S>(stream: S, answers: Arc<Mutex<VecDeque<Answer>>>, seen: Arc<Mutex<Vec<String>>>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let (answers, seen) = (Arc::clone(&answers), Arc::clone(&seen));
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
            let line = format!("{} {} {}", head.method, head.uri, String::from_utf8_lossy(&body));
            seen.lock().push(line.trim_end().to_owned());
            let answer = answers.lock().pop_front().unwrap_or(Answer::Body(0));
            let response = match answer {
                Answer::Status(status, headers) => {
                    let builder = hyper::Response::builder().status(status);
                    let builder = headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, *value));
                    builder.body(Full::new(Bytes::new())).expect("it works on loopback")
                }
                Answer::Body(0) => hyper::Response::new(Full::new(Bytes::from_static(b"done"))),
                Answer::Body(length) => hyper::Response::new(Full::new(Bytes::from(vec![b'x'; length]))),
                Answer::Nothing => std::future::pending().await,
                Answer::CutOff => return Err(io::Error::other("on purpose")),
            };
            Ok(response)
        }
    });
    // Clients that give up break their connections.
    http1::Builder::new().serve_connection(TokioIo::new(stream), service).await.ok();
}

/// An authority, and certificates by it for `localhost` and for a client.
struct Certificates {
    folder: TempDir,
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl Certificates {
    fn new() -> Self {
        let mut parameters = CertificateParams::new(Vec::new()).expect("it works on loopback");
        parameters.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate().expect("it works on loopback"))
            .expect("it works on loopback");
        let folder = tempfile::tempdir().expect("it works on loopback");
        fs_err::write(folder.path().join("ca.pem"), authority.pem()).expect("it works on loopback");
        Self { folder, authority }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn client(&self) -> ClientCertificate {
        let key = KeyPair::generate().expect("it works on loopback");
        let made = CertificateParams::new(vec!["client".to_owned()])
            .expect("it works on loopback")
            .signed_by(&key, &self.authority)
            .expect("it works on loopback");
        fs_err::write(self.file("client.pem"), made.pem() + &key.serialize_pem()).expect("it works on loopback");
        ClientCertificate { certificate: self.file("client.pem"), key: self.file("client.pem") }
    }

    /// Of a server that wants to see a certificate by the same authority, or none.
    fn acceptor(&self, asks_for_certificate: bool) -> TlsAcceptor {
        let key = KeyPair::generate().expect("it works on loopback");
        let names = vec!["localhost".to_owned(), "api.test".to_owned()];
        let made = CertificateParams::new(names)
            .expect("it works on loopback")
            .signed_by(&key, &self.authority)
            .expect("it works on loopback");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_safe_default_protocol_versions().expect("it works on loopback");
        let builder = if asks_for_certificate {
            let mut roots = RootCertStore::empty();
            roots.add(self.authority.der().clone()).expect("it works on loopback");
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .build()
                .expect("it works on loopback");
            builder.with_client_cert_verifier(verifier)
        } else {
            builder.with_no_client_auth()
        };
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("it works on loopback");
        TlsAcceptor::from(Arc::new(
            builder.with_single_cert(vec![made.der().clone()], key).expect("it works on loopback"),
        ))
    }
}

fn get(url: &str) -> Request {
    Request::new(Method::GET, url).expect("it works on loopback")
}

#[tokio::test]
async fn connections_are_kept_and_renewed() {
    let close: &[_] = &[("connection", "close")];
    let server = Server::start(vec![Answer::Body(0), Answer::Status(404, close)], None).await;
    let client = HttpClient::new(ClientSettings::default());
    let mut order = Request::new(Method::POST, &server.url("/a?b=c")).expect("it works on loopback");
    order.body = Bytes::from_static(b"text");
    let response = client.send(order).await.expect("it works on loopback");
    assert_eq!((response.status, response.text().as_str()), (StatusCode::OK, "done"));
    assert_eq!(client.send(get(&server.url(""))).await.expect("it works on loopback").status, StatusCode::NOT_FOUND);
    assert_eq!(server.connections.load(Ordering::Relaxed), 1);
    client.clone().send(get(&server.url("/d"))).await.expect("it works on loopback");
    assert_eq!(server.connections.load(Ordering::Relaxed), 2);
    assert_eq!(*server.seen.lock(), ["POST /a?b=c text", "GET /", "GET /d"]);
}

#[tokio::test]
async fn an_upload_that_is_refused_early_does_not_block_the_next_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let server = async {
        let mut open = Vec::new();
        for status in ["404 Not Found", "200 OK"] {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
            open.push(stream);
        }
        open
    };
    let requests = async {
        let client = HttpClient::new(ClientSettings::default());
        // More than the buffers of both sockets hold.
        let upload = Request { body: vec![0; 256 << 20].into(), ..Request::new(Method::PUT, &url).unwrap() };
        assert_eq!(client.send(upload).await.unwrap().status, StatusCode::NOT_FOUND);
        // After 30 seconds, the kernel would end the first connection.
        let next = Request { timeout: Some(Duration::from_secs(20)), ..get(&url) };
        assert_eq!(client.send(next).await.unwrap().status, StatusCode::OK);
    };
    tokio::join!(server, requests);
}

#[tokio::test]
async fn a_self_signed_certificate_of_a_ca_is_trusted_for_its_own_names_only() {
    let (files, key) = (Certificates::new(), KeyPair::generate().unwrap());
    let mut parameters = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    parameters.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let own = parameters.self_signed(&key).unwrap();
    fs_err::write(files.file("own.pem"), own.pem()).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config =
        builder.with_single_cert(vec![own.der().clone()], PrivateKeyDer::try_from(key.serialize_der()).unwrap());
    let server = Server::start(Vec::new(), Some(TlsAcceptor::from(Arc::new(config.unwrap())))).await;
    for (file, host, is_accepted) in
        [("own.pem", "localhost", true), ("own.pem", "127.0.0.1", false), ("ca.pem", "localhost", false)]
    {
        let client =
            HttpClient::new(ClientSettings { trust: Trust::Files(vec![files.file(file)]), ..Default::default() });
        let answer = client.send(get(&format!("https://{host}:{}/", server.address.port()))).await;
        assert_eq!(answer.is_ok(), is_accepted, "{file}, {host}");
    }
}

#[tokio::test]
async fn only_servers_of_trusted_authorities_are_spoken_to() {
    let certificates = Certificates::new();
    let server = Server::start(Vec::new(), Some(certificates.acceptor(false))).await;
    let url = format!("https://localhost:{}/", server.address.port());
    let ask = async |trust| HttpClient::new(ClientSettings { trust, ..Default::default() }).send(get(&url)).await;
    assert_eq!(
        ask(Trust::Files(vec![certificates.file("ca.pem")])).await.expect("it works on loopback").status,
        StatusCode::OK
    );
    assert_eq!(ask(Trust::Anyone).await.expect("it works on loopback").status, StatusCode::OK);
    fs_err::write(certificates.file("other.pem"), Certificates::new().authority.pem()).expect("it works on loopback");
    let refused = ask(Trust::Files(vec![certificates.file("other.pem")])).await.unwrap_err();
    assert!(matches!(refused, HttpError::Handshake { .. }) && !refused.is_temporary(), "{refused:?}");
    fs_err::write(certificates.file("empty.pem"), "").expect("it works on loopback");
    let error = ask(Trust::Files(vec![certificates.file("empty.pem")])).await.unwrap_err();
    assert!(matches!(error, HttpError::CertificateFile { .. }), "{error:?}");
}

#[tokio::test]
async fn each_kind_of_trust_accepts_and_refuses() {
    #[derive(Debug)]
    struct Pin(bool);

    impl muster_http_api::CertificatePin for Pin {
        fn accepts(&self, _: &[u8]) -> bool {
            self.0
        }
    }

    let certificates = Certificates::new();
    let server = Server::start(Vec::new(), Some(certificates.acceptor(false))).await;
    fs_err::write(certificates.file("other.pem"), Certificates::new().authority.pem()).unwrap();
    let file = |name| vec![certificates.file(name)];
    // The certificate does not name this address.
    let url = format!("https://127.0.0.1:{}/", server.address.port());
    for (trust, is_accepted) in [
        (Trust::System, false),
        (Trust::Files(file("ca.pem")), false),
        (Trust::Issuers(file("ca.pem")), true),
        (Trust::Issuers(file("other.pem")), false),
        (Trust::Pinned(Arc::new(Pin(true))), true),
        (Trust::Pinned(Arc::new(Pin(false))), false),
    ] {
        let client = HttpClient::new(ClientSettings { trust: trust.clone(), ..Default::default() });
        assert_eq!(client.send(get(&url)).await.is_ok(), is_accepted, "{trust:?}");
    }
}

#[tokio::test]
async fn a_client_can_show_a_certificate() {
    let certificates = Certificates::new();
    let server = Server::start(Vec::new(), Some(certificates.acceptor(true))).await;
    let url = format!("https://localhost:{}/", server.address.port());
    let trust = Trust::Files(vec![certificates.file("ca.pem")]);
    let settings = ClientSettings { trust, ..Default::default() };
    assert!(HttpClient::new(settings.clone()).send(get(&url)).await.is_err());
    let settings = ClientSettings { certificate: Some(certificates.client()), ..settings };
    assert_eq!(HttpClient::new(settings).send(get(&url)).await.expect("it works on loopback").status, StatusCode::OK);
}

/// Leads every connection to one server, whatever was asked for; returns the heads of the CONNECT requests.
async fn proxy(to: SocketAddr, tasks: &Supervisor) -> (SocketAddr, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("it works on loopback");
    let address = listener.local_addr().expect("it works on loopback");
    let heads = Arc::new(Mutex::new(String::new()));
    let seen = Arc::clone(&heads);
    tasks.spawn("proxy", OnError::Log, async move {
        let (mut client, _) = listener.accept().await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(client.read_u8().await?);
        }
        *seen.lock() = String::from_utf8_lossy(&head).into_owned();
        let mut server = TcpStream::connect(to).await?;
        client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
    });
    (address, heads)
}

#[tokio::test]
async fn proxies_lead_to_names_that_only_they_know() {
    let certificates = Certificates::new();
    let (plain, secure) =
        (Server::start(Vec::new(), None).await, Server::start(Vec::new(), Some(certificates.acceptor(false))).await);
    let tasks = Supervisor::new();
    let (tunnel, heads) = proxy(secure.address, &tasks).await;
    let variable = |name: &str| match name {
        "HTTPS_PROXY" => Some(format!("http://me:secret@{tunnel}")),
        "http_proxy" => Some(plain.address.to_string()),
        _ => None,
    };
    let proxies = Proxies::from_environment(variable).expect("it works on loopback");
    let trust = Trust::Files(vec![certificates.file("ca.pem")]);
    let client = HttpClient::new(ClientSettings { trust, proxies, ..Default::default() });
    assert_eq!(client.send(get("https://api.test/a")).await.expect("it works on loopback").status, StatusCode::OK);
    let heads = heads.lock().clone();
    assert!(heads.starts_with("CONNECT api.test:443 HTTP/1.1\r\n"), "{heads}");
    assert!(heads.contains("Proxy-Authorization: Basic bWU6c2VjcmV0\r\n"), "{heads}");
    assert_eq!(client.send(get("http://api.test/b")).await.expect("it works on loopback").status, StatusCode::OK);
    assert_eq!(*secure.seen.lock(), ["GET /a"]);
    assert_eq!(*plain.seen.lock(), ["GET http://api.test/b"]);
}

#[tokio::test]
async fn every_wait_and_every_answer_has_a_limit() {
    let server = Server::start(vec![Answer::Nothing, Answer::Body(1001), Answer::Body(1000)], None).await;
    let client = HttpClient::new(ClientSettings { answer_bytes_max: 1000, ..Default::default() });
    let mut request = get(&server.url("/"));
    request.timeout = Some(Duration::from_millis(50));
    let late = client.send(request).await.unwrap_err();
    assert!(matches!(late, HttpError::Timeout { .. }) && late.may_have_arrived(), "{late:?}");
    let long = client.send(get(&server.url("/"))).await.unwrap_err();
    assert!(matches!(long, HttpError::TooLong { bytes_max: 1000, .. }), "{long:?}");
    assert_eq!(client.send(get(&server.url("/"))).await.expect("it works on loopback").body.len(), 1000);
}

fn judge(result: &Result<Response, HttpError>) -> Verdict {
    match result {
        Ok(response) if response.status == StatusCode::TOO_MANY_REQUESTS => Verdict::Throttled,
        Ok(response) if response.status.is_server_error() => Verdict::Retry,
        Err(error) if error.is_temporary() => Verdict::Retry,
        Ok(_) | Err(_) => Verdict::Final,
    }
}

#[tokio::test]
async fn calls_are_repeated_as_the_policy_says() {
    let answers = vec![Answer::Status(503, &[]), Answer::CutOff, Answer::Status(503, &[("retry-after", "1")])];
    let server = Server::start(answers, None).await;
    let client = HttpClient::new(ClientSettings::default());
    let policy = RetryPolicy { pause_first: Duration::from_millis(10), ..RetryPolicy::new(judge) };
    let (start, rate) = (Instant::now(), AdaptiveRateLimit::default());
    let mut count = 0;
    let done = client.send_with_retries(&policy, &rate, || {
        count += 1;
        get(&server.url(&format!("/{count}")))
    });
    assert_eq!(done.await.expect("it works on loopback").status, StatusCode::OK);
    assert_eq!(*server.seen.lock(), ["GET /1", "GET /2", "GET /3", "GET /4"]);
    assert!(start.elapsed() >= Duration::from_secs(1), "{:?}", start.elapsed());

    let answers = (0..2).map(|_| Answer::Status(500, &[])).chain([Answer::Status(503, &[("retry-after", "3600")])]);
    let server = Server::start(answers.collect(), None).await;
    let twice = RetryPolicy { tries_max: 2, ..policy };
    let send =
        async || client.send_with_retries(&twice, &rate, || get(&server.url("/"))).await.expect("it works on loopback");
    assert_eq!(send().await.status, StatusCode::INTERNAL_SERVER_ERROR);
    let response = send().await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(muster_http_api::retry_after(&response.headers), Some(Duration::from_hours(1)));
}

#[tokio::test]
async fn all_calls_slow_down_after_a_refusal() {
    let server = Server::start((0..5).map(|_| Answer::Status(429, &[])).collect(), None).await;
    let client = HttpClient::new(ClientSettings::default());
    let (policy, rate) = (RetryPolicy::new(judge), AdaptiveRateLimit::new(Duration::from_millis(40)));
    let start = Instant::now();
    let call = || client.send_with_retries(&policy, &rate, || get(&server.url("/")));
    let results = tokio::join!(call(), call(), call(), call(), call(), call(), call(), call());
    for result in <[_; 8]>::from(results) {
        assert_eq!(result.expect("it works on loopback").status, StatusCode::OK);
    }
    assert_eq!(server.seen.lock().len(), 13);
    assert!(start.elapsed() >= Duration::from_millis(160), "{:?}", start.elapsed());
}

#[test]
fn a_wait_can_be_told_as_a_time() {
    let mut headers = header::HeaderMap::new();
    headers.insert(header::DATE, "Sun, 06 Nov 1994 08:49:37 GMT".parse().expect("it works on loopback"));
    headers.insert(header::RETRY_AFTER, "Sun, 06 Nov 1994 08:50:07 GMT".parse().expect("it works on loopback"));
    assert_eq!(muster_http_api::retry_after(&headers), Some(Duration::from_secs(30)));
}
