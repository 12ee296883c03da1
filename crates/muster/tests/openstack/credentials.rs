//! Checks which login the provider sends for the files and variables that users have.

use std::sync::Arc;
use std::time::Duration;

use muster_http_api::Trust;
use muster_provider::Tags;
use muster_testkit::scenarios;
use serde_json::{Value, json};

use crate::server::{Fault, project};
use crate::simulated::{Simulated, refused, running};

const TWO_CLOUDS: &str = "\u{feff}clouds:\r
  campus:\r
    auth: &login { auth_url: 'https://campus.invalid:5000/v3/', username: member, project_name: research, domain_name: staff }\r
    cacert: ~/ca.pem\r
  national:\r
    auth: { <<: *login, auth_url: 'https://national.invalid/identity', password: 0123 }\r
    verify: False\r
";

fn with_clouds(variables: &str, clouds: &str) -> Simulated {
    let cloud = Simulated::with_variables(variables);
    write(&cloud, "clouds.yaml", clouds);
    cloud
}

fn write(cloud: &Simulated, name: &str, text: &str) {
    fs_err::write(cloud.home.path().join(name), text).unwrap();
}

async fn login(cloud: &Simulated, settings: &str) -> (String, Value) {
    cloud.provider(settings).list(&Tags::new()).await.unwrap();
    let (url, body) = cloud.server.logins.lock().pop().unwrap();
    (url, body["auth"].clone())
}

scenarios! {
    "credentials.scenarios.md":
    a_remote_operator_sends_the_password_of_the_controller_only_to_the_endpoint_of_its_entry,
}

#[tokio::test(start_paused = true)]
async fn secure_yaml_and_the_password_variable_complete_a_cloud() {
    let cloud = with_clouds("OS_CLOUD=campus OS_PASSWORD=variable OS_USERNAME=other", TWO_CLOUDS);
    let user = |password| json!({ "name": "member", "domain": { "name": "staff" }, "password": password });
    let (url, auth) = login(&cloud, "").await;
    assert_eq!(url, "https://campus.invalid:5000/v3/auth/tokens");
    assert_eq!(auth["identity"]["password"]["user"], user("variable"));
    assert_eq!(auth["scope"], json!({ "project": { "name": "research", "domain": { "name": "staff" } } }));
    assert!(matches!(&cloud.client.lock().trust, Trust::Files(files) if *files == [cloud.home.path().join("ca.pem")]));

    write(&cloud, "secure.yml", "clouds: { campus: { auth: { password: 'a{{b}}' } } }");
    assert_eq!(login(&cloud, "").await.1["identity"]["password"]["user"], user("a{{b}}"));

    let (url, auth) = login(&cloud, "cloud: national").await;
    assert_eq!(url, "https://national.invalid/identity/v3/auth/tokens");
    assert_eq!(auth["identity"]["password"]["user"], user("0123"));
    assert!(matches!(cloud.client.lock().trust, Trust::Anyone));
}

#[tokio::test(start_paused = true)]
async fn variables_of_an_openrc_file_come_before_an_unnamed_cloud() {
    let cloud = with_clouds("OS_AUTH_URL=https://rc.invalid OS_TOKEN=t OS_PROJECT_ID=7 OS_PROJECT_NAME=n", TWO_CLOUDS);
    let auth =
        json!({ "identity": { "methods": ["token"], "token": { "id": "t" } }, "scope": { "project": { "id": "7" } } });
    assert_eq!(login(&cloud, "").await, ("https://rc.invalid/v3/auth/tokens".to_owned(), auth));
}

#[tokio::test(start_paused = true)]
async fn application_credentials_name_no_project() {
    let auth = "{ application_credential_id: i, application_credential_secret: s, project_id: p }";
    let cloud = with_clouds("", &format!("clouds: {{ only: {{ profile: site, auth: {auth} }} }}"));
    write(&cloud, "clouds-public.yaml", "public-clouds: { site: { auth: { auth_url: 'https://site.invalid' } } }");
    let identity =
        json!({ "methods": ["application_credential"], "application_credential": { "id": "i", "secret": "s" } });
    let expected = ("https://site.invalid/v3/auth/tokens".to_owned(), json!({ "identity": identity }));
    assert_eq!(login(&cloud, "").await, expected);

    write(
        &cloud,
        "auth.yaml",
        "resource: [{ type: nova, auth_data: { type: application_credential, id: i, secret: s } }]",
    );
    write(&cloud, "clouds.yaml", TWO_CLOUDS);
    let auth_data = format!("{{ match: {{ type: nova }}, file: {}/auth.yaml }}", cloud.home.path().display());
    let occopus = format!("type: nova, endpoint: 'https://site.invalid', project_id: p, auth_data: {auth_data}");
    assert_eq!(login(&cloud, &occopus).await, expected);
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_named_without_showing_secrets() {
    for (clouds, settings, expected) in [
        (TWO_CLOUDS, "", "several clouds: campus, national"),
        (TWO_CLOUDS, "cloud: campos", "`campus`"),
        (TWO_CLOUDS, "cloud: campus", "`password` is missing in the cloud `campus`"),
        (TWO_CLOUDS, "cloud: national, region: Two", "no region `Two`, only One"),
        ("clouds:\n  a:\n\tpassword: hidden\n", "", "clouds.yaml:3:"),
        ("clouds: { a: { password: *hidden } }", "", "clouds.yaml:1:"),
        ("clouds: { a: { auth_type: v3oidcpassword, auth_url: 'https://a.invalid' } }", "", "application credential"),
        (
            "clouds: { a: { token: hidden, auth_url: 'https://a.invalid', interface: admin } }",
            "",
            "no endpoint of Nova",
        ),
    ] {
        let cloud = with_clouds("", clouds);
        assert!(!refused(cloud.provider(settings).list(&Tags::new()).await, &[expected]).contains("hidden"));
    }
    refused(Simulated::with_variables("").provider("").list(&Tags::new()).await, &["there is no clouds.yaml"]);
}

#[tokio::test(start_paused = true)]
async fn a_process_shares_its_token_renews_an_expired_one_and_tries_a_wrong_password_once() {
    // The controller opens the provider again for each pass.
    let (mut cloud, cache) = (Simulated::new(), Arc::default());
    let list = async |cloud: &Simulated| cloud.provider_with("", Arc::clone(&cache)).list(&Tags::new()).await;
    let mut fault = Some(Fault::TokenExpired);
    cloud.server.set_faults(move |call| fault.take_if(|_| call.path[1] == "servers"));
    for _ in 0..3 {
        list(&cloud).await.unwrap();
    }
    assert_eq!(cloud.server.logins.lock().drain(..).count(), 2);

    cloud.environment.variables.insert("OS_PASSWORD".into(), "wrong".into());
    for _ in 0..3 {
        refused(list(&cloud).await, &["401", "OS_* variables"]);
        tokio::time::sleep(Duration::from_mins(3)).await;
    }
    assert_eq!(cloud.server.logins.lock().len(), 1);
    cloud.environment.variables.insert("OS_PASSWORD".into(), "corrected".into());
    list(&cloud).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_cluster_stays_with_its_cloud_and_project() {
    let mut cloud = with_clouds("OS_CLOUD=national", TWO_CLOUDS);
    running(&*cloud.provider(""), 1).await;
    cloud.environment.variables.insert("OS_CLOUD".into(), "campus".into());
    cloud.environment.folders.clear();
    assert!(login(&cloud, "").await.0.contains("national"));

    let record = cloud.documents.text("cloud.json").unwrap().unwrap();
    cloud.documents.put("cloud.json", record.replace(project(), "earlier")).unwrap();
    refused(cloud.provider("").list(&Tags::new()).await, &["the cluster is in the project research (earlier)"]);
}

#[tokio::test(start_paused = true)]
async fn the_variables_choose_a_region_with_its_values_and_name_the_ca() {
    let region = |name| format!("{{ name: {name}, values: {{ auth: {{ auth_url: 'https://{name}.invalid/v3' }} }} }}");
    let auth = "auth: { username: member, password: right, project_name: research }";
    let clouds = format!("clouds: {{ lab: {{ {auth}, regions: [{}, {}] }} }}", region("north"), region("south"));
    for (variables, settings, host) in
        [("", "", "north"), ("OS_REGION_NAME=south", "", "south"), ("OS_REGION_NAME=north", "region: south", "south")]
    {
        let cloud = with_clouds(&format!("OS_CACERT=/ca.pem {variables}"), &clouds);
        // The server has neither region, which shows after the login.
        cloud.provider(settings).list(&Tags::new()).await.ok();
        assert_eq!(cloud.server.logins.lock().pop().unwrap().0, format!("https://{host}.invalid/v3/auth/tokens"));
        assert!(matches!(&cloud.client.lock().trust, Trust::Files(files) if files[0].ends_with("ca.pem")));
    }
}
