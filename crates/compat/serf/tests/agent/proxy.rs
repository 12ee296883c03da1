//! A proxy in front of an agent, which can be closed to simulate partitions, and which records the traffic.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;

/// Controls several proxies at once. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Gate(Arc<AtomicBool>);

impl Gate {
    pub(crate) fn close(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    pub(crate) fn open(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    fn is_open(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// The traffic of proxies. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tape(Arc<Mutex<Taped>>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Taped {
    /// Packets for the agent behind the proxy.
    pub(crate) packets: Vec<Vec<u8>>,
    /// The data sent by each client of a connection.
    pub(crate) requests: Vec<Vec<u8>>,
    /// The data sent by the agent behind the proxy.
    pub(crate) answers: Vec<Vec<u8>>,
}

impl Tape {
    pub(crate) fn so_far(&self) -> Taped {
        self.0.lock().clone()
    }

    fn keep(&self, part: fn(&mut Taped) -> &mut Vec<Vec<u8>>, bytes: Vec<u8>) {
        part(&mut self.0.lock()).push(bytes);
    }
}

/// Forwards packets and connections to one address.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    pub(crate) tape: Tape,
    _tasks: JoinSet<()>,
}

impl Proxy {
    pub(crate) fn gate() -> Gate {
        Gate(Arc::new(AtomicBool::new(true)))
    }

    pub(crate) async fn start(to: SocketAddr, gate: Gate) -> Self {
        let (udp, tcp) = sockets().await;
        let address = tcp.local_addr().expect("the loopback device works");
        let (mut tasks, tape) = (JoinSet::new(), Tape::default());
        tasks.spawn(packets(udp, to, gate.clone(), tape.clone()));
        tasks.spawn(connections(tcp, to, gate, tape.clone()));
        Self { address, tape, _tasks: tasks }
    }
}

async fn packets(udp: UdpSocket, to: SocketAddr, gate: Gate, tape: Tape) {
    let mut packet = vec![0; 65_536];
    loop {
        if let Ok((len, _)) = udp.recv_from(&mut packet).await
            && gate.is_open()
        {
            tape.keep(|taped| &mut taped.packets, packet[..len].to_vec());
            udp.send_to(&packet[..len], to).await.ok();
        }
    }
}

async fn connections(tcp: TcpListener, to: SocketAddr, gate: Gate, tape: Tape) {
    let mut tasks = JoinSet::new();
    while let Ok((near, _)) = tcp.accept().await {
        if !gate.is_open() {
            continue;
        }
        let tape = tape.clone();
        tasks.spawn(async move {
            let Ok(far) = TcpStream::connect(to).await else { return };
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            let (request, answer) = tokio::join!(pass(near_in, far_out), pass(far_in, near_out));
            tape.keep(|taped| &mut taped.requests, request);
            tape.keep(|taped| &mut taped.answers, answer);
        });
        while tasks.try_join_next().is_some() {}
    }
}

/// Copies data until one side closes the connection; returns the data.
async fn pass(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Vec<u8> {
    let (mut passed, mut piece) = (Vec::new(), vec![0; 16_384]);
    while let Ok(len @ 1..) = from.read(&mut piece).await {
        passed.extend_from_slice(&piece[..len]);
        if to.write_all(&piece[..len]).await.is_err() {
            break;
        }
    }
    to.shutdown().await.ok();
    passed
}

async fn sockets() -> (UdpSocket, TcpListener) {
    for _ in 0..100 {
        let tcp = TcpListener::bind("127.0.0.1:0").await.expect("the loopback device works");
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().expect("the loopback device works")).await {
            return (udp, tcp);
        }
    }
    panic!("no port is free for both UDP and TCP");
}
