//! Tests Redfish with a scripted server that has the faults reported for real BMCs.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use muster_bmc::{Bmc, BmcError, BootDevice, Learned, Power};
use muster_stdx::{OnError, Supervisor};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

const SYSTEM: &str = "/redfish/v1/Systems/1";
const MODE: &str = "BootSourceOverrideMode";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// It sends a weak entity tag, and accepts only this one.
    Demands(&'static str),
    RefusesMode,
    ResetsMode,
    DropsFirstDevice,
    BusyAtFirst,
    TwoSystems,
    /// Settings and allowed values are in resources of their own.
    HasLinks,
    InSelfTest,
    RefusesPower,
    RedirectsTo(&'static str),
}

struct Script {
    fault: Fault,
    boot: Value,
    /// Method, path and body.
    requests: Vec<(Method, String, Value)>,
}

struct Server {
    address: String,
    script: Arc<Mutex<Script>>,
}

fn refusal(id: &str) -> Response {
    (StatusCode::BAD_REQUEST, Json(json!({ "error": { "@Message.ExtendedInfo": [{ "MessageId": id }] } })))
        .into_response()
}

impl Script {
    fn answer(&mut self, head: &hyper::http::request::Parts, body: &Value) -> Response {
        let (path, header) = (head.uri.path(), |name| head.headers.get(name).and_then(|value| value.to_str().ok()));
        let earlier = self.requests.iter().filter(|(method, ..)| *method == head.method).count();
        self.requests.push((head.method.clone(), path.to_owned(), body.clone()));
        let link = |path: &str| json!({ "@odata.id": path });
        match (head.method.as_str(), path, self.fault) {
            // This is `admin:right`.
            _ if header("authorization") != Some("Basic YWRtaW46cmlnaHQ=") => StatusCode::UNAUTHORIZED.into_response(),
            ("GET", _, Fault::BusyAtFirst) if earlier == 0 => StatusCode::SERVICE_UNAVAILABLE.into_response(),
            ("GET", "/redfish/v1/Systems", Fault::RedirectsTo(to)) => {
                axum::response::Redirect::permanent(to).into_response()
            }
            ("GET", "/redfish/v1/Systems", Fault::TwoSystems) => {
                Json(json!({ "Members": [link(SYSTEM), link("/redfish/v1/Systems/2")] })).into_response()
            }
            ("GET", "/redfish/v1/Systems" | "/redfish/v1/Systems/", _) => {
                Json(json!({ "Members": [link(SYSTEM)] })).into_response()
            }
            ("GET", SYSTEM, Fault::HasLinks) => {
                let actions =
                    json!({ "#ComputerSystem.Reset": { "target": "/reset", "@Redfish.ActionInfo": "/info" } });
                let settings = json!({ "SettingsObject": link("/settings") });
                Json(json!({ "PowerState": "On", "Actions": actions, "@Redfish.Settings": settings })).into_response()
            }
            ("GET", "/info", _) => {
                Json(json!({ "Parameters": [{ "Name": "ResetType", "AllowableValues": ["PowerCycle"] }] }))
                    .into_response()
            }
            ("PATCH", SYSTEM, Fault::HasLinks) => refusal("Base.1.0.PropertyNotWritable"),
            ("PATCH", _, Fault::InSelfTest) if earlier < 2 => refusal("iLO.2.14.UnableToModifyDuringSystemPOST"),
            ("POST", _, Fault::RefusesPower) => refusal("Base.1.0.InsufficientPrivilege"),
            ("GET", SYSTEM | "/settings", _) => {
                let reset = json!({ "target": "/reset", "ResetType@Redfish.AllowableValues": ["On", "PowerCycle"] });
                let actions = json!({ "#ComputerSystem.Reset": reset });
                Json(json!({ "@odata.etag": "W/\"1\"", "PowerState": "On", "Boot": self.boot, "Actions": actions }))
                    .into_response()
            }
            ("PATCH", _, Fault::Demands(etag)) if header("if-match") != Some(etag) => {
                StatusCode::PRECONDITION_FAILED.into_response()
            }
            ("PATCH", _, Fault::RefusesMode) if body["Boot"][MODE].is_string() => {
                StatusCode::BAD_REQUEST.into_response()
            }
            ("PATCH", _, Fault::DropsFirstDevice) if earlier == 0 => StatusCode::OK.into_response(),
            ("PATCH", SYSTEM | "/settings", _) => {
                if self.fault == Fault::ResetsMode {
                    self.boot[MODE] = "Legacy".into();
                }
                self.boot.as_object_mut().unwrap().extend(body["Boot"].as_object().unwrap().clone());
                StatusCode::OK.into_response()
            }
            ("POST", "/reset", _) => StatusCode::NO_CONTENT.into_response(),
            _ => StatusCode::NOT_FOUND.into_response(),
        }
    }
}

impl Server {
    /// Each has a new certificate.
    async fn start(fault: Fault) -> Self {
        let made = rcgen::generate_simple_self_signed(["bmc".to_owned()]).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let key = made.signing_key.serialize_der().try_into().unwrap();
        let tls = tls.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        let (tls, listener) =
            (tokio_rustls::TlsAcceptor::from(Arc::new(tls)), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let boot = json!({ "BootSourceOverrideTarget": "None", "BootSourceOverrideEnabled": "Disabled", MODE: "UEFI" });
        let script = Arc::new(Mutex::new(Script { fault, boot, requests: Vec::new() }));
        let server =
            Self { address: format!("redfish://{}", listener.local_addr().unwrap()), script: Arc::clone(&script) };
        Supervisor::new().spawn("BMC", OnError::Log, async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = tls.accept(stream).await else { continue };
                let service = hyper::service::service_fn(|request: Request<Incoming>| async {
                    let (head, body) = request.into_parts();
                    let body = axum::body::to_bytes(axum::body::Body::new(body), 1 << 20).await?;
                    Ok::<_, axum::Error>(
                        script.lock().answer(&head, &serde_json::from_slice(&body).unwrap_or_default()),
                    )
                });
                hyper::server::conn::http1::Builder::new()
                    .keep_alive(false)
                    .serve_connection(TokioIo::new(stream), service)
                    .await
                    .ok();
            }
            std::io::Result::Ok(())
        });
        server
    }

    fn client(&self) -> Bmc {
        crate::bmc(&self.address, "right", Learned::default())
    }

    fn requests(&self) -> usize {
        self.script.lock().requests.len()
    }
}

async fn boots_from_the_network_despite(fault: Fault) {
    let server = Server::start(fault).await;
    server.client().boot_from(BootDevice::Network).await.unwrap();
    let script = server.script.lock();
    assert_eq!(
        script.boot,
        json!({ "BootSourceOverrideTarget": "Pxe", "BootSourceOverrideEnabled": "Once", MODE: "UEFI" })
    );
    let posts: Vec<_> = script.requests.iter().filter(|(method, ..)| method == Method::POST).collect();
    assert_eq!(posts, [&(Method::POST, "/reset".to_owned(), json!({ "ResetType": "PowerCycle" }))]);
    assert_eq!(script.requests.last(), Some(posts[0]));
}

#[tokio::test]
async fn an_override_that_was_dropped_is_set_again() {
    boots_from_the_network_despite(Fault::DropsFirstDevice).await;
}

#[tokio::test]
async fn the_entity_tag_is_sent_in_the_form_that_the_bmc_demands() {
    for etag in ["W/\"1\"", "\"1\"", "*"] {
        boots_from_the_network_despite(Fault::Demands(etag)).await;
    }
}

#[tokio::test]
async fn the_boot_mode_is_sent_only_if_it_has_changed() {
    boots_from_the_network_despite(Fault::RefusesMode).await;
    boots_from_the_network_despite(Fault::ResetsMode).await;
}

#[tokio::test]
async fn a_busy_bmc_is_asked_again() {
    boots_from_the_network_despite(Fault::BusyAtFirst).await;
}

#[tokio::test]
async fn redirects_are_followed_only_on_the_same_host() {
    boots_from_the_network_despite(Fault::RedirectsTo("/redfish/v1/Systems/")).await;
    let server = Server::start(Fault::RedirectsTo("https://bmc.invalid/redfish/v1/Systems/")).await;
    assert!(matches!(server.client().power().await, Err(BmcError::Unexpected { .. })));
}

#[tokio::test]
async fn a_refused_password_is_never_sent_again() {
    let server = Server::start(Fault::None).await;
    let bmc = crate::bmc(&server.address, "wrong", Learned::default());
    assert!(matches!(bmc.power().await, Err(BmcError::PasswordRefused { .. })));
    assert!(matches!(bmc.clone().boot_from(BootDevice::Disk).await, Err(BmcError::PasswordRefused { .. })));
    assert_eq!(server.requests(), 1);
}

#[tokio::test]
async fn a_changed_certificate_gets_no_password() {
    let (first, second) = (Server::start(Fault::None).await, Server::start(Fault::None).await);
    let bmc = first.client();
    bmc.power().await.unwrap();
    let learned = bmc.learned();
    assert_eq!(learned.system.as_deref(), Some(SYSTEM));
    assert_eq!(crate::bmc(&first.address, "right", learned.clone()).power().await.unwrap(), Power::On);
    let error = crate::bmc(&second.address, "right", learned.clone()).power().await.unwrap_err();
    assert!(
        matches!(&error, BmcError::CertificateChanged { pinned, .. } if Some(pinned) == learned.certificate.as_ref()),
        "{error}"
    );
    assert_eq!(second.requests(), 0);
}

#[tokio::test]
async fn one_of_several_systems_must_be_named() {
    let server = Server::start(Fault::TwoSystems).await;
    assert!(
        matches!(server.client().reset().await, Err(BmcError::SeveralSystems { systems, .. }) if systems.len() == 2)
    );
    let named = |path| crate::bmc(&format!("{}{path}", server.address), "right", Learned::default());
    assert_eq!(named(SYSTEM).power().await.unwrap(), Power::On);
    assert!(matches!(named("/redfish/v1/Systems/3").power().await, Err(BmcError::Unexpected { .. })));
}

#[tokio::test]
async fn a_closed_port_is_unreachable() {
    let address = format!("redfish://127.0.0.1:{}", muster_testkit::free_port());
    assert!(matches!(
        crate::bmc(&address, "right", Learned::default()).power().await,
        Err(BmcError::Unreachable { .. })
    ));
}

#[tokio::test]
async fn links_are_followed_and_a_self_test_is_awaited() {
    boots_from_the_network_despite(Fault::HasLinks).await;
    boots_from_the_network_despite(Fault::InSelfTest).await;
}

#[tokio::test]
async fn a_boot_that_is_refused_leaves_no_boot_device() {
    let server = Server::start(Fault::RefusesPower).await;
    let error = server.client().boot_from(BootDevice::Network).await.unwrap_err();
    assert!(error.to_string().contains("InsufficientPrivilege") && error.hint().contains("ipmi://"), "{error}");
    assert_eq!(server.script.lock().boot["BootSourceOverrideEnabled"], "Disabled");
}

#[tokio::test]
async fn a_chosen_mode_replaces_the_reported_one() {
    let server = Server::start(Fault::None).await;
    server.script.lock().boot[MODE] = "Legacy".into();
    let is_uefi = server.client().other_mode().await.unwrap();
    let bmc = crate::bmc(&server.address, "right", Learned { is_uefi, ..Learned::default() });
    bmc.boot_from(BootDevice::Network).await.unwrap();
    assert_eq!(server.script.lock().boot[MODE], "UEFI");
    assert_eq!(bmc.other_mode().await.unwrap(), None);
}
