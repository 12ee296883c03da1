//! Tests the CA: its files, and which requests it signs or rejects.
#![expect(clippy::unwrap_used, reason = "helpers of tests may fail as tests do")]

use std::sync::Barrier;

use muster_pki::{Authority, NodeKey, Peer, PkiError, Validity, certificate_validity, peer_identity};
use muster_store::Documents;
use muster_types::{ClusterName, NodeName, Redacted, SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256,
    PKCS_ECDSA_P384_SHA384, SanType,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

fn demo() -> ClusterName {
    ClusterName::new("demo").unwrap()
}

fn web_1() -> NodeName {
    NodeName::new("web-1").unwrap()
}

fn open(documents: &Documents) -> Result<Authority, PkiError> {
    Authority::open_or_create(documents, &demo())
}

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

fn days_left(pem: &str) -> i64 {
    let (_, not_after) = certificate_validity(&der(pem)).unwrap();
    (not_after.as_second() - Timestamp::now().as_second() + 60) / (24 * 60 * 60)
}

#[test]
fn a_ca_stays_the_same() {
    let documents = Documents::in_memory();
    let first = open(&documents).unwrap();
    let operator = first.operator().unwrap();
    let second = open(&documents).unwrap();
    assert_eq!(first.ca_pem(), second.ca_pem());
    assert_eq!(operator.certificate_pem, second.operator().unwrap().certificate_pem);
    assert!((3649..=3650).contains(&days_left(first.ca_pem())));
}

#[test]
fn many_at_once_make_one_ca_and_one_operator() {
    let documents = Documents::in_memory();
    let count = 8;
    let barrier = Barrier::new(count);
    let found: Vec<(String, String)> = std::thread::scope(|scope| {
        let start = || {
            barrier.wait();
            let authority = open(&documents).unwrap();
            (authority.ca_pem().to_owned(), authority.operator().unwrap().certificate_pem)
        };
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(start)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert!(found.iter().all(|one| *one == found[0]));
}

#[test]
fn a_lost_ca_certificate_is_replaced() {
    let documents = Documents::in_memory();
    let before = open(&documents).unwrap();
    let key = NodeKey::generate().unwrap();
    let signed_before = before.sign_node(&key.csr(&web_1()).unwrap(), &web_1()).unwrap();
    documents.remove("ca.crt").unwrap();
    let after = open(&documents).unwrap();
    assert_ne!(before.ca_pem(), after.ca_pem());
    // Trust in either certificate covers what was signed under the other.
    let signed_after = after.sign_node(&key.csr(&web_1()).unwrap(), &web_1()).unwrap();
    key.check_certificate(&signed_after, before.ca_pem(), &demo(), &web_1()).unwrap();
    key.check_certificate(&signed_before, after.ca_pem(), &demo(), &web_1()).unwrap();
}

#[test]
fn a_damaged_operator_identity_is_replaced() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let first = authority.operator().unwrap();
    let half: [&dyn Fn(); 3] = [
        &|| documents.put("operator.key", KeyPair::generate().unwrap().serialize_pem()).unwrap(),
        &|| documents.remove("operator.crt").unwrap(),
        &|| documents.put("operator.crt", "").unwrap(),
    ];
    for damage in half {
        damage();
        let mended = authority.operator().unwrap();
        assert_ne!(mended.certificate_pem, first.certificate_pem);
        let pair = KeyPair::from_pem(mended.key_pem.expose()).unwrap();
        let der = der(&mended.certificate_pem);
        let (_, certificate) = X509Certificate::from_der(&der).unwrap();
        assert_eq!(certificate.public_key().raw, rcgen::PublicKeyData::subject_public_key_info(&pair));
    }
}

#[test]
fn an_operators_key_that_cannot_sign_orders_is_replaced() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let ca = KeyPair::from_pem(&documents.text("ca.key").unwrap().unwrap()).unwrap();
    let issuer = Issuer::from_ca_cert_der(&der(authority.ca_pem()), ca).unwrap();
    for (kind, stays) in [(&PKCS_ECDSA_P256_SHA256, true), (&PKCS_ECDSA_P384_SHA384, false)] {
        let pair = KeyPair::generate_for(kind).unwrap();
        let mut params = CertificateParams::default();
        params.subject_alt_names.push(SanType::URI("muster://demo/operator/anna".try_into().unwrap()));
        let certificate = params.signed_by(&pair, &issuer).unwrap().pem();
        documents.put("operator.key", pair.serialize_pem()).unwrap();
        documents.put("operator.crt", certificate.clone()).unwrap();
        assert_eq!(authority.operator().unwrap().certificate_pem == certificate, stays, "{kind:?}");
    }
}

#[test]
fn files_that_do_not_belong_together_are_refused() {
    let (documents, other) = (Documents::in_memory(), Documents::in_memory());
    open(&documents).unwrap();
    open(&other).unwrap();
    let foreign = Authority::open_or_create(&documents, &ClusterName::new("other").unwrap());
    assert!(matches!(foreign, Err(PkiError::OtherCluster { .. })), "{foreign:?}");
    documents.put("ca.key", other.text("ca.key").unwrap().unwrap()).unwrap();
    let mixed = open(&documents);
    assert!(matches!(mixed, Err(PkiError::KeyMismatch { .. })), "{mixed:?}");
    documents.remove("ca.key").unwrap();
    let keyless = open(&documents);
    assert!(matches!(keyless, Err(PkiError::KeyMissing { .. })), "{keyless:?}");
    documents.put("ca.key", "nonsense").unwrap();
    let damaged = open(&documents);
    assert!(matches!(damaged, Err(PkiError::KeyFile { .. })), "{damaged:?}");
    // Nothing has been replaced.
    assert_eq!(documents.text("ca.key").unwrap().unwrap(), "nonsense");
}

#[test]
fn an_operator_certificate_is_recreated_near_its_end() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let now = Timestamp::now();
    let first = authority.operator_at("jane", now).unwrap();
    let same = authority.operator_at("jane", now + SignedDuration::from_hours(24 * 334)).unwrap();
    assert_eq!(first.certificate_pem, same.certificate_pem);
    let next = authority.operator_at("jane", now + SignedDuration::from_hours(24 * 336)).unwrap();
    assert_ne!(first.certificate_pem, next.certificate_pem);
}

#[test]
fn an_operator_may_ask_and_a_node_may_ask_and_answer() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let operator = authority.operator_at("jane", Timestamp::now()).unwrap();
    let operator_der = der(&operator.certificate_pem);
    let expected = Peer::Operator { cluster: demo(), name: "jane".to_owned() };
    assert_eq!(peer_identity(&operator_der), Some(expected));
    assert!((364..=365).contains(&days_left(&operator.certificate_pem)));

    let key = NodeKey::generate().unwrap();
    let node = authority.sign_node(&key.csr(&web_1()).unwrap(), &web_1()).unwrap();
    let node_der = der(&node);
    assert_eq!(peer_identity(&node_der), Some(Peer::Node { cluster: demo(), name: web_1() }));
    assert!((29..=30).contains(&days_left(&node)));
    let (not_before, _) = certificate_validity(&node_der).unwrap();
    assert!(not_before < Timestamp::now() - SignedDuration::from_mins(59), "clocks may be behind");

    for (certificate, serves) in [(&operator_der, false), (&node_der, true)] {
        let (_, parsed) = X509Certificate::from_der(certificate).unwrap();
        let usage = parsed.extended_key_usage().unwrap().unwrap().value;
        assert_eq!((usage.client_auth, usage.server_auth), (true, serves));
        assert!(!parsed.is_ca());
    }
}

#[test]
fn a_request_gets_a_certificate_for_its_key_and_nothing_else() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let mut greedy = CertificateParams::new(vec!["db-1".to_owned(), "10.0.0.1".to_owned()]).unwrap();
    greedy.subject_alt_names.push(SanType::URI("muster://demo/operator/root".try_into().unwrap()));
    greedy.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    greedy.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
    let request = greedy.serialize_request(&pair).unwrap().pem().unwrap();
    let signed = der(&authority.sign_node(&request, &web_1()).unwrap());
    assert_eq!(peer_identity(&signed), Some(Peer::Node { cluster: demo(), name: web_1() }));
    let (_, parsed) = X509Certificate::from_der(&signed).unwrap();
    assert!(!parsed.is_ca());
    assert!(!parsed.extended_key_usage().unwrap().unwrap().value.code_signing);
    assert_eq!(parsed.subject_alternative_name().unwrap().unwrap().value.general_names.len(), 2);
}

#[test]
fn bad_requests_are_refused() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let good = NodeKey::generate().unwrap().csr(&web_1()).unwrap();
    authority.sign_node(&good, &web_1()).unwrap();
    // The last bytes of a request are its signature.
    let end = good.find("\n-----END").unwrap();
    let mut forged = good.clone().into_bytes();
    forged[end - 8] = if forged[end - 8] == b'A' { b'B' } else { b'A' };
    let forged = String::from_utf8(forged).unwrap();
    let p384 = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
    let other_kind = CertificateParams::default().serialize_request(&p384).unwrap().pem().unwrap();
    let long = format!("{}{good}", "#".repeat(20_000));
    for bad in [
        &forged,
        &other_kind,
        &long,
        "",
        "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----",
    ] {
        let result = authority.sign_node(bad, &web_1());
        assert!(matches!(result, Err(PkiError::Request { .. })), "{result:?}");
    }
}

#[test]
fn a_node_takes_only_the_certificate_that_it_asked_for() {
    let (documents, foreign) = (Documents::in_memory(), Documents::in_memory());
    let (authority, stranger) = (open(&documents).unwrap(), open(&foreign).unwrap());
    let (key, other_key) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    let request = key.csr(&web_1()).unwrap();
    let check = |certificate: &str| key.check_certificate(certificate, authority.ca_pem(), &demo(), &web_1());
    let day = Validity::days(Timestamp::now(), 1);
    let good = authority.sign_node_for(&request, &web_1(), day).unwrap();
    assert_eq!(check(&good).unwrap().not_after.as_second(), day.not_after.as_second());
    let reopened = NodeKey::from_pem(&key.pem()).unwrap();
    reopened.check_certificate(&good, authority.ca_pem(), &demo(), &web_1()).unwrap();

    let web_2 = NodeName::new("web-2").unwrap();
    for bad in [
        stranger.sign_node(&request, &web_1()).unwrap(),
        authority.sign_node(&request, &web_2).unwrap(),
        authority.sign_node(&other_key.csr(&web_1()).unwrap(), &web_1()).unwrap(),
        authority.operator().unwrap().certificate_pem,
        authority.ca_pem().to_owned(),
        key.self_signed(&demo(), &web_1()).unwrap(),
        format!("{good}{good}"),
        String::new(),
    ] {
        assert!(matches!(check(&bad), Err(PkiError::Certificate { .. })), "{bad}");
    }
    assert!(NodeKey::from_pem(&Redacted::new("nonsense".to_owned())).is_err());
}

#[test]
fn no_certificate_outlives_its_ca() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    let request = NodeKey::generate().unwrap().csr(&web_1()).unwrap();
    let long = authority.sign_node_for(&request, &web_1(), Validity::days(Timestamp::now(), 9999)).unwrap();
    let (_, ca_end) = certificate_validity(&der(authority.ca_pem())).unwrap();
    assert_eq!(certificate_validity(&der(&long)).unwrap().1, ca_end);
}

#[test]
fn a_ca_and_a_self_signed_certificate_identify_no_peer() {
    let documents = Documents::in_memory();
    let authority = open(&documents).unwrap();
    assert_eq!(peer_identity(&der(authority.ca_pem())), None);
    let own = NodeKey::generate().unwrap().self_signed(&demo(), &web_1()).unwrap();
    assert_eq!(peer_identity(&der(&own)), None);
    assert_eq!(peer_identity(b"nonsense"), None);
}

#[test]
fn a_renewed_ca_outlasts_its_first_certificate_and_accepts_what_a_backup_signs() {
    let documents = Documents::in_memory();
    let (mut authority, copy) = (open(&documents).unwrap(), Documents::in_memory());
    for name in ["ca.key", "ca.crt"] {
        copy.put(name, documents.text(name).unwrap().unwrap()).unwrap();
    }
    let mut backup = open(&copy).unwrap();
    let in_years = |years: i64| Timestamp::now() + SignedDuration::from_hours(years * 365 * 24);
    authority.renew_if_due(in_years(7)).unwrap();
    assert_eq!(authority.renewed_pem(), backup.ca_pem());
    authority.renew_if_due(in_years(9)).unwrap();
    assert!(authority.not_after() > in_years(18));
    assert_eq!(open(&documents).unwrap().ca_pem(), backup.ca_pem());

    // As when it is opened at that time.
    backup.renew_if_due(in_years(12)).unwrap();
    let operator = backup.operator_at("owner", in_years(12)).unwrap();
    let is_accepted_with = |ca: &str| {
        let script = r#"openssl verify -attime "$0" -CAfile <(echo "$1") <(echo "$2")"#;
        let arguments = ["-c", script, &in_years(12).as_second().to_string(), ca, &operator.certificate_pem];
        std::process::Command::new("bash").args(arguments).output().unwrap().status.success()
    };
    assert!(is_accepted_with(authority.renewed_pem()) && !is_accepted_with(backup.ca_pem()));
}
