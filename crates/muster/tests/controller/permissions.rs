//! Requests every route of the API with every role.

use std::collections::BTreeSet;
use std::path::Path;

use muster_http_api::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use muster_http_api::{ClientSettings, HttpClient, Request, Trust};
use muster_testkit::{PATIENCE, wait_for};
use serde_json::{Value, json};

use crate::openapi::ROOT;
use crate::{Serving, curl, new_sandbox, utf8};

const ROLES: [(&str, &[&str]); 4] = [
    ("work", &["work"]),
    ("read", &["read"]),
    ("operate", &["work", "read", "operate"]),
    ("admin", &["work", "read", "operate", "admin"]),
];
const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

/// The route paths in the source.
fn routes(folder: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for entry in fs_err::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(routes(&path));
        } else if path.extension().is_some_and(|end| end == "rs") {
            let text = fs_err::read_to_string(path).unwrap();
            let named = text.split(".route(").skip(1).filter_map(|rest| rest.split('"').nth(1));
            found.extend(named.filter(|path| path.starts_with('/')).map(str::to_owned));
        }
    }
    found
}

/// The permission that the document lists for a request; `None` if any authenticated caller may use it.
fn needed<'a>(operation: &'a Value, sandbox: &str) -> Option<&'a str> {
    let security =
        operation["security"].as_array().unwrap_or_else(|| panic!("{sandbox}: `security` names no permission"));
    let [token, certificate] = security.as_slice() else { panic!("{sandbox}: a token and a certificate are shown") };
    assert_eq!(token["token"], certificate["certificate"], "{sandbox}");
    token["token"][0].as_str()
}

#[test]
fn each_route_takes_the_permission_that_the_document_names() {
    let document = fs_err::read_to_string(Path::new(ROOT).join("openapi/controller.json")).unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();
    let paths = document["paths"].as_object().unwrap();
    for folder in ["crates/app/controller/src", "crates/services/server/src"] {
        let missing: Vec<_> =
            routes(&Path::new(ROOT).join(folder)).into_iter().filter(|path| !paths.contains_key(path)).collect();
        assert!(missing.is_empty(), "not in openapi/controller.json, so their permission is unknown: {missing:?}");
    }
    let sandbox = new_sandbox();
    let serving = Serving::start(&sandbox, &[]);
    let authority = sandbox.state().join("controller/pki/ca.crt");
    let tokens = ROLES.map(|(role, _)| sandbox.muster(&["operator", "add", role, "--role", role]).success().stdout);
    let fill = |path: &str| {
        let path = path.replace("{name}", "nowhere").replace("{node}", "web-1").replace("{stream}", "stdout");
        path.replace("{ids}", "1").replace("{id}", "1")
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _context = runtime.enter();
    let client =
        HttpClient::new(ClientSettings { trust: Trust::Files(vec![authority.clone()]), ..ClientSettings::default() });
    let ask = |method: &str, path: &str, token: &str| {
        let url = format!("https://{}{}", serving.address, fill(path));
        let mut request = Request::new(method.to_uppercase().parse().unwrap(), &url).unwrap();
        request.headers.insert(AUTHORIZATION, format!("Bearer {}", token.trim()).parse().unwrap());
        runtime.block_on(client.send(request)).unwrap()
    };
    let is_public = |path: &str| ["/health", "/api/v1/ca", "/api/v1/ca/renewed"].contains(&path);
    for (path, operations) in paths.iter().filter(|(path, _)| is_public(path)) {
        assert_eq!((ask("get", path, "nobody").status.as_u16(), &operations["get"]["security"]), (200, &json!([])));
    }
    let for_admins = [("ca-revoke", r#"{"ca":"none","certificates":["1"]}"#), ("transfer-cancel", r#"{"ids":["1"]}"#)];
    for (kind, body) in for_admins {
        let statuses = tokens.each_ref().map(|token| {
            let header = format!("Authorization: Bearer {}", token.trim());
            let url = format!("https://{}/api/v1/operations/{kind}", serving.address);
            curl(&["--cacert", utf8(&authority), "-H", &header, "-d", body], &url).0
        });
        assert_eq!(statuses, ["403", "403", "403", "202"], "{kind}");
    }
    for (path, operations) in paths.iter().filter(|(path, _)| !is_public(path)) {
        for method in METHODS {
            let sandbox = format!("{method} {path}");
            let Some(operation) = operations.get(method) else {
                assert_eq!(ask(method, path, &tokens[3]).status, 405, "{sandbox} is served, and not in the document");
                continue;
            };
            let needed = needed(operation, &sandbox);
            assert_eq!(ask(method, path, "nobody").status, 401, "{sandbox}");
            for ((role, permissions), token) in ROLES.iter().zip(&tokens) {
                let answer = ask(method, path, token);
                let is_refused = needed.is_some_and(|needed| !permissions.contains(&needed));
                assert_eq!(
                    answer.status == 403,
                    is_refused,
                    "{sandbox} as {role}: {} {}",
                    answer.status,
                    answer.text()
                );
                let reported = needed.map(|needed| format!("scope=\"{needed}\"")).unwrap_or_default();
                let challenge = answer.headers.get(WWW_AUTHENTICATE).map_or("", |value| value.to_str().unwrap());
                assert!(!is_refused || challenge.contains(&reported), "{sandbox}: {challenge}");
            }
        }
    }
    let have_ended = || !serving.ask(&[], "/api/v1/operations").1.contains(r#""state":"running""#);
    wait_for("the end of the operations", PATIENCE, || have_ended().then_some(()));
    serving.end().success();
}
