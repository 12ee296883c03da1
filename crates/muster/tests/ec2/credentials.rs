//! Signatures against those of botocore, and each source of credentials against files and a server on loopback.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use muster_aws::{AwsError, Config, Credentials, Environment, Keys, Signer, form};
use muster_http_api::{Method, Request};
use muster_testkit::{HttpMock, Received};
use tempfile::TempDir;

const PLAIN: &str = "aws_access_key_id = PLAIN\naws_secret_access_key = s\n";

/// A home folder, and a server for all endpoints that issues keys with the name of what it was asked.
struct Home {
    folder: TempDir,
    server: HttpMock,
}

fn issue(request: &Received) -> Option<String> {
    let json = |id| format!(r#"{{"AccessKeyId":"{id}","SecretAccessKey":"s","Token":"t"}}"#);
    let xml = |id| format!("<R><Credentials><AccessKeyId>{id}</AccessKeyId></Credentials></R>");
    let (body, authorization) = (String::from_utf8_lossy(&request.body), request.header("authorization"));
    let has_token = request.header("x-aws-ec2-metadata-token") == "session";
    Some(match request.path.as_str() {
        "/" if body.contains("RoleArn=arn%3Aa")
            && body.contains("ExternalId=7")
            && authorization.contains("=PLAIN/") =>
        {
            xml("ROLE")
        }
        "/" if body.contains("WebIdentityToken=jwt&") && authorization.is_empty() => xml("WEB"),
        "/federation/credentials?account_id=1&role_name=r" if request.header("x-amz-sso_bearer_token") == "bearer" => {
            r#"{"roleCredentials":{"accessKeyId":"SSO","secretAccessKey":"s","expiration":4000000000000}}"#.to_owned()
        }
        "/container" if authorization == "word" => json("CONTAINER"),
        "/latest/api/token" if request.method == "PUT" => "session".to_owned(),
        "/latest/meta-data/iam/security-credentials/" if has_token => "own".to_owned(),
        "/latest/meta-data/iam/security-credentials/own" if has_token => json("MACHINE"),
        _ => return None,
    })
}

impl Home {
    fn new(config: &str, credentials: &str) -> Self {
        let server = HttpMock::start("127.0.0.1:0", |request| {
            issue(request).map_or((403, Vec::new()), |text| (200, text.into()))
        });
        let home = Self { folder: TempDir::new().unwrap(), server };
        home.write(".aws/config", config);
        home.write(".aws/credentials", credentials);
        home
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.folder.path().join(name);
        fs_err::create_dir_all(path.parent().unwrap()).unwrap();
        fs_err::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// `variables`: words such as `A=1`.
    fn config(&self, variables: &str, profile: Option<&str>) -> Result<Config, AwsError> {
        let (url, home) = (self.server.url(), self.folder.path().display());
        let all = format!(
            "PATH=/usr/bin:/bin HOME={home} AWS_ENDPOINT_URL={url} AWS_EC2_METADATA_SERVICE_ENDPOINT={url} {variables}"
        );
        let variables =
            all.split(' ').filter_map(|word| word.split_once('=')).map(|(name, value)| (name.into(), value.into()));
        let dmi = Some(self.folder.path().join("dmi"));
        Config::load(Environment { variables: variables.collect(), dmi, ..Environment::default() }, profile)
    }

    /// The id of the key, or the error.
    async fn key(&self, variables: &str, profile: Option<&str>) -> String {
        let keys = async { Credentials::new(self.config(variables, profile)?, "test-1").keys().await };
        keys.await.map_or_else(|error| error.to_string(), |keys| keys.id)
    }
}

#[test]
fn signatures_equal_those_of_botocore() {
    let keys = Keys::new("AKIAX", "se/cret", Some("to+ken="));
    let signer =
        |service| Signer { keys: &keys, region: "test-1", service, now: "2026-01-02T03:04:05Z".parse().unwrap() };
    let call = form("https://ec2.test:8773/a%20b/", &[("Action", "A"), ("Name", "a ä")]).unwrap();
    assert_eq!(
        signer("ec2").sign(call).headers["authorization"],
        "AWS4-HMAC-SHA256 Credential=AKIAX/20260102/test-1/ec2/aws4_request, SignedHeaders=content-type;host;x-amz-date;\
         x-amz-security-token, Signature=1e11913980ff8e92f7ec81da933af045001dd87a3b906fd7be8ec954fa2cd053"
    );
    let upload =
        Request { body: "x".into(), ..Request::new(Method::PUT, "https://s3.test/b/a%20b?z=1&uploads").unwrap() };
    let upload = signer("s3").sign(upload);
    assert!(
        upload.headers["authorization"]
            .as_bytes()
            .ends_with(b"=5e9528f93d08dbc838bac088ffdf057530cf68259f54bf6ad7b3daedf9d3fca4")
    );
    let url = signer("s3").presign("https://s3.test/b/a%20b", Duration::from_mins(10)).unwrap();
    assert!(url.expose().ends_with("=37cff101057b52e57f1d710444a357289071ce2b4e6ddccfadfee498c46b0603"));
}

#[tokio::test]
async fn variables_and_files_have_the_precedence_of_botocore() {
    let config = format!(
        "\u{feff}[profile a]\r\n{PLAIN}region = one\r\nservices = own\n[services own]\nec2 =\n  endpoint_url = http://e.test\n"
    );
    let home = Home::new(&config, "; new\n[a]\nAWS_ACCESS_KEY_ID=SHARED\naws_secret_access_key: s\nregion = two\n");
    let variables = "AWS_PROFILE=a AWS_ACCESS_KEY_ID=VARIABLE AWS_SECRET_ACCESS_KEY=s";
    assert_eq!(home.key(variables, None).await, "VARIABLE");
    assert_eq!(home.key(variables, Some("a")).await, "SHARED");
    assert_eq!(home.key("AWS_PROFILE=b", None).await, "there is no profile `b` of AWS");
    let config = home.config("AWS_ENDPOINT_URL=", Some("a")).unwrap();
    assert_eq!(
        (config.region().unwrap(), config.own_endpoint("ec2"), config.own_endpoint("s3")),
        ("two", Some("http://e.test"), None)
    );
    assert_eq!(home.config("AWS_REGION=three AWS_DEFAULT_REGION=four", None).unwrap().region().unwrap(), "four");
    home.write(".aws/credentials", "[a]\n[a]\n");
    assert!(home.key("", None).await.ends_with("credentials:2: the section [a] occurs twice"));
}

#[tokio::test]
async fn roles_are_assumed_with_keys_or_a_web_identity() {
    let config = "[default]\nrole_arn = arn:a\nsource_profile = own\nexternal_id = 7\n[profile loop]\nrole_arn = x\nsource_profile = loop\n";
    let home = Home::new(config, &format!("[own]\n{PLAIN}"));
    assert_eq!(home.key("", None).await, "ROLE");
    assert!(home.key("", Some("loop")).await.contains("leads back to itself"));
    let variables =
        format!("AWS_PROFILE=own AWS_ROLE_ARN=x AWS_WEB_IDENTITY_TOKEN_FILE={}", home.write("token", "jwt\n"));
    assert_eq!(home.key(&variables, None).await, "WEB");
}

#[tokio::test]
async fn a_session_of_sso_is_used_until_it_expires() {
    let home = Home::new(
        "[default]\nsso_session = work\nsso_account_id = 1\nsso_role_name = r\n[sso-session work]\nsso_start_url = u\nsso_region = x\n",
        "",
    );
    for (year, expected) in
        [(2999, "SSO"), (2020, "the SSO session of the profile `default` has expired, or has not begun")]
    {
        let token = format!(r#"{{"accessToken":"bearer","expiresAt":"{year}-01-01T00:00:00Z"}}"#);
        home.write(".aws/sso/cache/e274eeff768c6396088ec6eb091f4bf4d47ab1e0.json", &token);
        assert_eq!(home.key("", None).await, expected);
    }
}

#[tokio::test]
async fn a_program_is_run_again_only_when_its_keys_have_expired_or_were_refused() {
    let home = Home::new("[default]\ncredential_process = sh -c 'cat \"$HOME/my keys\"'\n", "");
    // The controller opens the provider again for each pass.
    let config = home.config("", None).unwrap();
    let credentials = || Credentials::new(config.clone(), "test-1");
    for (id, year, expected) in [("A", 2020, "A"), ("B", 2999, "B"), ("C", 2999, "B")] {
        home.write(
            "my keys",
            &format!(r#"{{"AccessKeyId":"{id}","SecretAccessKey":"s","Expiration":"{year}-01-01T00:00:00Z"}}"#),
        );
        assert_eq!(credentials().keys().await.unwrap().id, expected);
    }
    let credentials = credentials();
    credentials.refused(&credentials.keys().await.unwrap()).await;
    assert_eq!(credentials.keys().await.unwrap().id, "C");
}

#[tokio::test]
async fn a_busy_sts_is_asked_again() {
    let calls = AtomicUsize::new(0);
    let sts = HttpMock::start("127.0.0.1:0", move |request| match calls.fetch_add(1, Ordering::Relaxed) {
        0 => (400, b"<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>".to_vec()),
        1 => (503, Vec::new()),
        _ => (200, issue(request).unwrap().into()),
    });
    let config = "[default]\nrole_arn = arn:a\nsource_profile = own\nexternal_id = 7\n";
    let home = Home::new(config, &format!("[own]\n{PLAIN}"));
    assert_eq!(home.key(&format!("AWS_ENDPOINT_URL_STS={}", sts.url()), None).await, "ROLE");
}

#[tokio::test]
async fn the_metadata_service_is_asked_only_on_ec2_and_after_that_of_a_container() {
    const NONE: &str = "no credentials of AWS were found";
    let home = Home::new("", "");
    home.write("dmi/sys_vendor", "OpenStack Foundation\n");
    assert_eq!(home.key("", None).await, NONE);
    home.write("dmi/sys_vendor", "Amazon EC2\n");
    assert_eq!(home.key("", None).await, "MACHINE");
    assert_eq!(home.key("AWS_EC2_METADATA_DISABLED=True", None).await, NONE);
    let container = format!(
        "AWS_CONTAINER_AUTHORIZATION_TOKEN=word AWS_CONTAINER_CREDENTIALS_FULL_URI={}/container",
        home.server.url()
    );
    assert_eq!(home.key(&container, None).await, "CONTAINER");
}
