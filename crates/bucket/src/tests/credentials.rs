//! Where credentials come from. No test opens a socket.

use std::io::Write as _;
use std::time::Duration;

use tokio::time::advance;

use super::assert_fails;
use super::server::{AZURE, GCS, S3, Server};

const TOKEN: &str = r#"{"access_token":"issued","expires_in":3600,"expires_on":"9000000000"}"#;

#[tokio::test(start_paused = true)]
async fn incomplete_credentials_never_lead_to_the_instance_metadata_service() {
    let server = Server::new();
    server.write_file("SECRET");

    for (store, more, error) in [
        (S3, "", "no credentials"),
        (
            S3,
            "AWS_ROLE_ARN=r AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/c",
            "no credentials",
        ),
        (S3, "AWS_SESSION_TOKEN=SECRET", "needs both"),
        (
            S3,
            "AWS_ACCESS_KEY_ID=a\nb AWS_SECRET_ACCESS_KEY=SECRET",
            "line breaks",
        ),
        (S3, "storage.aws.credentials.file=/keys/file", "needs both"),
        (
            S3,
            "storage.aws.credentials.file=/missing",
            "credentials in /missing",
        ),
        (
            GCS,
            "storage.gcs.credentials.default=true",
            "no credentials",
        ),
        (
            GCS,
            "GOOGLE_APPLICATION_CREDENTIALS=/keys/file",
            "must be JSON",
        ),
        (
            GCS,
            "storage.gcs.credentials.json=\"SECRET\"",
            "must be JSON",
        ),
        (
            AZURE,
            "AZURE_CLIENT_ID=c AZURE_CLIENT_SECRET=SECRET",
            "no credentials",
        ),
        (AZURE, "storage.azure.credentials.file=/keys/file", "either"),
        (AZURE, "storage.azure.account.key=SECRET!", "Base64"),
        (AZURE, "storage.azure.sas.token=SECRET", "SAS token"),
    ] {
        assert_fails(server.open(&format!("{store} {more}")), error);
    }

    assert!(server.hosts.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_instance_metadata_service_is_asked_on_request_and_without_a_proxy() {
    let role = r#"{"AccessKeyId":"id","SecretAccessKey":"s","Token":"issued","Expiration":"2200-01-01T00:00:00Z"}"#;
    for (store, host, answers) in [
        (S3, "host: 169.254.169.254", &["session", "role", role][..]),
        (GCS, "host: metadata.google.internal", &[TOKEN]),
        (AZURE, "host: 169.254.169.254", &[TOKEN]),
    ] {
        let server = Server::new();
        let settings = format!(
            "{store} storage.instance.metadata.enabled=true KAFKA_OPTS=-Dhttp.proxyHost=proxy"
        );
        let bucket = server.open(&settings).unwrap();

        answers
            .iter()
            .chain(&["", ""])
            .for_each(|body| server.answer(200, body));
        bucket.get("k").await.unwrap();
        bucket.get("k").await.unwrap();

        answers
            .iter()
            .for_each(|_| assert!(!server.expect(&[host]).contains(" http://")));
        server.expect(&["issued"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_web_identity_is_exchanged() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"SECRET").unwrap();

    let role = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>id</AccessKeyId>\
                <SecretAccessKey>s</SecretAccessKey><SessionToken>issued</SessionToken>\
                <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>";
    for (store, variables, host, answer) in [
        (
            S3,
            "AWS_ROLE_ARN=r AWS_WEB_IDENTITY_TOKEN_FILE",
            "sts.r.amazonaws.com",
            role,
        ),
        (
            AZURE,
            "AZURE_CLIENT_ID=c AZURE_TENANT_ID=t AZURE_FEDERATED_TOKEN_FILE",
            "login.microsoftonline.com",
            TOKEN,
        ),
    ] {
        let server = Server::new();
        let bucket = server
            .open(&format!("{store} {variables}={}", file.path().display()))
            .unwrap();
        server.refuse(403, "Denied");
        assert_fails(
            bucket.get("k").await,
            &format!("/k: {host}:443 answers 403"),
        );

        server.expect(&[host, "=SECRET"]);
        server.answer(200, answer);
        server.answer(200, "");
        bucket.get("k").await.unwrap();
        server.expect(&[host]);
        server.expect(&["issued"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rotated_file_is_followed_unless_it_is_broken() {
    let profiles = "[default]\naws_access_key_id = KEY\naws_secret_access_key = s\n[other]\naws_access_key_id = o";
    for (store, setting, content) in [
        (
            S3,
            "storage.aws.credentials.file",
            "rsm.config.storage.aws.access.key.id=KEY\r\naws.secret.access.key=s",
        ),
        (S3, "AWS_SHARED_CREDENTIALS_FILE", profiles),
        (
            S3,
            "storage.aws.credentials.file",
            "aws.access.key.id=\"KEY\"\naws.secret.access.key='s'",
        ),
        (
            GCS,
            "storage.gcs.credentials.path",
            r#"{"access_token":"KEY"}"#,
        ),
        (
            AZURE,
            "storage.azure.credentials.file",
            "azure.sas.token=sv=1&sig=KEY",
        ),
    ] {
        let server = Server::new();
        server.write_file(&content.replace("KEY", "first"));

        let bucket = server
            .open(&format!("{store} {setting}=/keys/file"))
            .unwrap();
        for (text, expected) in [("", "first"), (content, "second")] {
            server.write_file(&text.replace("KEY", "second"));
            advance(Duration::from_secs(10)).await;
            server.answer(200, "");
            bucket.get("k").await.unwrap();
            server.expect(&[expected]);
        }
    }
}
