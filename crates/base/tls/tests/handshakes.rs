//! Tests the verifier with handshakes in memory.

use std::sync::Arc;
use std::time::Duration;

use muster_tls::{CertificatePolicy, Presented, PublicKey, client_builder};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PublicKeyData as _};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConnection, Connection, Error, RootCertStore, ServerConfig, ServerConnection,
    SupportedProtocolVersion,
};

type Authority = CertifiedIssuer<'static, KeyPair>;

#[derive(Debug)]
enum Policy {
    Anything,
    /// The same, with the key of this `SubjectPublicKeyInfo` and `subjectPublicKey`.
    OwnParser(Vec<u8>, Vec<u8>),
    Chain(CertificateDer<'static>, UnixTime),
    Issuer(CertificateDer<'static>),
    Name,
}

impl CertificatePolicy for Policy {
    fn accept(&self, presented: &Presented<'_>) -> Result<(), Error> {
        match self {
            Self::Anything | Self::OwnParser(..) => Ok(()),
            Self::Chain(root, time) => {
                let mut roots = RootCertStore::empty();
                roots.add(root.clone())?;
                presented.verify_chain(&roots, *time)
            }
            Self::Issuer(authority) => presented.verify_issuer(authority),
            Self::Name => presented.verify_name(),
        }
    }

    fn public_key(&self, _: &CertificateDer<'_>) -> Result<Option<PublicKey>, Error> {
        let Self::OwnParser(info, key) = self else { return Ok(None) };
        Ok(Some(PublicKey { info: info.clone(), key: key.clone() }))
    }
}

struct Server {
    chain: Vec<CertificateDer<'static>>,
    key: KeyPair,
    version: &'static SupportedProtocolVersion,
}

fn new_key() -> KeyPair {
    KeyPair::generate().expect("the system has random numbers")
}

fn authority(name: &str, above: Option<&Authority>) -> Authority {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
    let signed = match above {
        Some(above) => CertifiedIssuer::signed_by(parameters, new_key(), above),
        None => CertifiedIssuer::self_signed(parameters, new_key()),
    };
    signed.expect("the parameters are valid")
}

impl Server {
    fn new(name: &str, issuer: &Authority) -> Self {
        let key = new_key();
        let certificate = CertificateParams::new([name.to_owned()]).and_then(|it| it.signed_by(&key, issuer));
        let chain = vec![certificate.expect("the parameters are valid").der().clone(), issuer.der().clone()];
        Self { chain, key, version: &TLS13 }
    }

    /// The client calls it `a.test`.
    fn handshake(&self, policy: Policy) -> Result<(), Error> {
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let own = CertifiedKey::new(self.chain.clone(), default_provider().key_provider.load_private_key(key)?);
        let server = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[self.version])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        let client = client_builder(default_provider(), &[&TLS12, &TLS13], Arc::new(policy))?.with_no_client_auth();

        let name = "a.test".try_into().expect("it is a name");
        let mut client = Connection::from(ClientConnection::new(Arc::new(client), name)?);
        let mut server = Connection::from(ServerConnection::new(Arc::new(server))?);
        for _ in 0..3 {
            transfer(&mut client, &mut server)?;
            transfer(&mut server, &mut client)?;
        }
        assert!(!client.is_handshaking());
        Ok(())
    }
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("memory takes all bytes");
    }
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).expect("the buffer has room");
        to.process_new_packets()?;
    }
    Ok(())
}

#[test]
fn a_server_needs_the_key_of_its_certificate_whatever_the_policy_accepts() {
    for version in [&TLS12, &TLS13] {
        let mut server = Server { version, ..Server::new("a.test", &authority("root", None)) };
        let (info, key) = (server.key.subject_public_key_info(), server.key.der_bytes().to_vec());
        let policies = || [Policy::Anything, Policy::OwnParser(info.clone(), key.clone())];
        for policy in policies() {
            assert_eq!(server.handshake(policy), Ok(()));
        }

        server.key = new_key();
        for policy in policies() {
            assert_eq!(server.handshake(policy), Err(CertificateError::BadSignature.into()));
        }
    }
}

#[test]
fn a_chain_must_lead_to_the_root_at_the_given_time() {
    let root = authority("root", None);
    let server = Server::new("a.test", &authority("intermediate", Some(&root)));
    let trusting = |root: &Authority, time| server.handshake(Policy::Chain(root.der().clone(), time));
    assert_eq!(trusting(&root, UnixTime::now()), Ok(()));
    assert_eq!(trusting(&authority("other", None), UnixTime::now()), Err(CertificateError::UnknownIssuer.into()));

    let too_early = trusting(&root, UnixTime::since_unix_epoch(Duration::ZERO));
    assert!(matches!(too_early, Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }))));
}

#[test]
fn an_issuer_must_have_signed_the_certificate_itself() {
    let root = authority("root", None);
    let intermediate = authority("intermediate", Some(&root));
    let server = Server::new("other.test", &intermediate);
    assert_eq!(server.handshake(Policy::Issuer(intermediate.der().clone())), Ok(()));
    assert_eq!(server.handshake(Policy::Issuer(root.der().clone())), Err(CertificateError::UnknownIssuer.into()));
}

#[test]
fn the_name_must_be_that_of_the_server() {
    let root = authority("root", None);
    assert_eq!(Server::new("a.test", &root).handshake(Policy::Name), Ok(()));
    let refused = Server::new("b.test", &root).handshake(Policy::Name);
    assert!(matches!(refused, Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))));
}
