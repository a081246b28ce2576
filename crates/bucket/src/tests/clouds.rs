//! The requests to the three clouds, and what their answers mean.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::hmac;
use tokio::time::Instant;

use super::server::{AZURE, GCS, S3, Server, header};
use super::{assert_fails, strings};
use crate::{Bucket, BucketError, Listing, SILENCE_MAX, check};

/// The catalogues of CRCs list the values for this text.
const DIGITS: &str = "123456789";

fn open(settings: &str) -> (Arc<Server>, Arc<dyn Bucket>) {
    let server = Server::new();
    let bucket = server.open(settings).unwrap();
    assert!(!format!("{bucket} {bucket:?}").contains("SECRET"));
    (server, bucket)
}

fn s3(more: &str) -> (Arc<Server>, Arc<dyn Bucket>) {
    open(&format!(
        "{S3} storage.aws.access.key.id=id storage.aws.secret.access.key=SECRET {more}"
    ))
}

fn all() -> [(Arc<Server>, Arc<dyn Bucket>); 3] {
    let gcs = open(&format!(
        r#"{GCS} storage.gcs.credentials.json={{"access_token":"SECRET"}}"#
    ));
    [
        s3(""),
        gcs,
        open(&format!(
            "{AZURE} storage.azure.sas.token=?sv=1&sig=SECRET%2B"
        )),
    ]
}

fn contents(key: &str) -> String {
    format!(
        "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
    )
}

#[tokio::test(start_paused = true)]
async fn writes_have_conditions_and_checksums() {
    let standard = ["if-none-match: *", "if-match: \"e\""];
    let expected = [
        (
            [
                "PUT /k ",
                "x-amz-checksum-crc64nvme: rosUhgp5mIg=",
                "UNSIGNED-PAYLOAD",
            ],
            standard,
        ),
        (
            ["PUT /b/k ", "x-goog-hash: crc32c=4waSgw==", "Bearer SECRET"],
            ["generation-match: 0", "generation-match: 7"],
        ),
        (
            [
                "PUT /b/k?sv=1&sig=SECRET%2B ",
                "x-ms-content-crc64: iJh5CoYUi64=",
                "BlockBlob",
            ],
            standard,
        ),
    ];

    for ((server, bucket), (parts, [absent, unchanged])) in all().into_iter().zip(expected) {
        server.answer(200, "");

        let version = bucket.put_if("k", DIGITS.into(), None).await.unwrap();
        assert!(server.expect(&parts).contains(absent));

        for (status, code) in [
            (412, "PreconditionFailed"),
            (409, "BlobAlreadyExists"),
            (404, "NoSuchKey"),
        ] {
            server.refuse(status, code);
            let result = bucket.put_if("k", DIGITS.into(), Some(&version)).await;
            assert_eq!(result, Err(BucketError::Conflict("k".to_owned())));
            server.expect(&[unchanged, DIGITS]);
        }

        server.answer(200, DIGITS);

        let object = bucket.get("k").await.unwrap().unwrap();
        assert_eq!((object.bytes, object.version), (DIGITS.into(), version));
        assert_eq!(server.hosts.lock().len(), 1, "the connection is reused");
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_of_an_azure_account_signs_the_checksum() {
    let (server, bucket) = open(
        "storage.azure.container.name=b storage.azure.connection.string=AccountName=a;AccountKey=a2V5cw==;",
    );
    server.answer(201, "");
    bucket.put("k", DIGITS.into()).await.unwrap();

    let request = server.expect(&["host: a.blob.core.windows.net"]);
    let [kind, date, version] =
        ["content-type", "date", "x-ms-version"].map(|it| header(&request, it).unwrap_or(""));
    let text = format!(
        "PUT\n\n\n9\n\n{kind}\n{date}\n\n\n\n\n\n\
         x-ms-blob-type:BlockBlob\nx-ms-content-crc64:iJh5CoYUi64=\nx-ms-version:{version}\n/a/b/k"
    );
    let signature = BASE64_STANDARD.encode(hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, b"keys"),
        text.as_bytes(),
    ));
    assert_eq!(
        header(&request, "authorization").unwrap(),
        format!("SharedKey a:{signature}"),
        "{request}"
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_missing_object_counts_as_one() {
    for ((server, bucket), missing) in
        all()
            .into_iter()
            .zip(["NoSuchKey", "NoSuchKey", "BlobNotFound"])
    {
        (0..2).for_each(|_| server.refuse(404, missing));
        assert!(bucket.get("k").await.unwrap().is_none());

        bucket.delete(&strings(&["k"])).await.unwrap();

        for (status, code, error) in [
            (
                404,
                "NoSuchBucket",
                "404 Not Found: NoSuchBucket: No: create the bucket",
            ),
            (404, "ContainerNotFound", "create the bucket"),
            (404, "", "check the endpoint"),
            (403, "SignatureDoesNotMatch", "check the credentials"),
            (409, "BlobImmutableDueToPolicy", "Immutable"),
        ] {
            (0..4).for_each(|_| server.refuse(status, code));
            assert_fails(bucket.get("k").await, error);
            assert_fails(bucket.list("").await, error);
            assert_fails(bucket.put_if("k", DIGITS.into(), None).await, error);
            assert_fails(bucket.delete(&strings(&["k"])).await, error);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn listings_have_all_pages() {
    let [s3, gcs, azure] = all();
    for (server, _) in [&s3, &gcs] {
        let marker = contents("f/");
        let object = contents("f/k");
        server.answer(
            200,
            &format!("<R>{marker}{object}<NextContinuationToken>next</NextContinuationToken></R>"),
        );

        server.answer(
            200,
            "<R><CommonPrefixes><Prefix>f/g/</Prefix></CommonPrefixes></R>",
        );
    }

    let first = "<R><Blobs><Blob><Name>f/k</Name><Properties><Content-Length>1</Content-Length><Content-Type/>\
                 <Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified></Properties></Blob></Blobs>\
                 <NextMarker>next</NextMarker></R>";
    azure.0.answer(200, first);
    azure.0.answer(
        200,
        "<R><Blobs><BlobPrefix><Name>f/g/</Name></BlobPrefix></Blobs><NextMarker/></R>",
    );

    for (server, bucket) in [s3, gcs, azure] {
        assert_eq!(
            bucket.list("f").await,
            Ok(Listing {
                folders: strings(&["g"]),
                objects: strings(&["k"])
            })
        );

        server.expect(&["GET /", "prefix=f%2F", "delimiter=%2F"]);
        server.expect(&["=next"]);
    }
}

#[tokio::test(start_paused = true)]
async fn s3_deletes_a_thousand_objects_at_once_and_reports_one_that_stays() {
    let (server, bucket) = s3("key.prefix=p");
    server.answer(
        200,
        "<DeleteResult><Deleted><Key>p/0</Key></Deleted></DeleteResult>",
    );

    server.answer(200, "<DeleteResult><Error><Key>p/1000</Key><Code>Denied</Code><Message/></Error></DeleteResult>");
    assert_fails(
        bucket
            .delete(&Vec::from_iter((0..=1000).map(|key| key.to_string())))
            .await,
        "Denied",
    );
    assert_eq!(
        server.expect(&["POST /?delete"]).matches("<Key>p/").count(),
        1000
    );
}

#[tokio::test(start_paused = true)]
async fn retries_are_few_and_short() {
    for (server, bucket) in all() {
        server.answers.lock().push_back(String::new());
        server.refuse(409, "ConditionalRequestConflict");
        server.answer(200, "");
        bucket.put_if("k", DIGITS.into(), None).await.unwrap();

        let started = Instant::now();
        (0..3).for_each(|_| server.refuse(429, "SlowDown"));
        assert_fails(bucket.put("k", DIGITS.into()).await, "SlowDown");
        assert_eq!(started.elapsed().as_secs(), 3);
        assert_fails(bucket.get("k").await, "silent for 30s");
        assert_eq!(
            (started.elapsed().as_secs(), server.requests.lock().len()),
            (33, 7)
        );
    }

    let started = Instant::now();

    assert_fails(
        s3("storage.s3.endpoint.url=http://store:81")
            .1
            .get("k")
            .await,
        "refused",
    );
    assert!(started.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_works_while_it_makes_progress() {
    let (server, bucket) = s3("storage.s3.endpoint.url=http://store");
    *server.time_per_byte.lock() = Duration::from_micros(20);

    let content = "x".repeat(4 << 20);
    let started = Instant::now();
    server.answer(200, "");
    server.answer(200, &content);
    bucket.put("k", content.clone().into()).await.unwrap();
    assert!(bucket.get("k").await.unwrap().unwrap().bytes == content);
    assert!(started.elapsed() > 4 * SILENCE_MAX);
}

#[tokio::test(start_paused = true)]
async fn endpoints_proxies_and_certificates_are_respected() {
    for (more, host, line) in [
        ("", "store", "GET /b/k "),
        (
            "storage.s3.path.style.access.enabled=false",
            "b.store",
            "GET /k ",
        ),
        (
            "KAFKA_OPTS=-Dhttp.proxyHost=proxy",
            "proxy",
            "GET http://store/b/k ",
        ),
    ] {
        let (server, bucket) = s3(&format!("storage.s3.endpoint.url=http://store:80/ {more}"));
        server.answer(200, "");
        bucket.get("k").await.unwrap();
        server.expect(&[line]);
        assert_eq!(*server.hosts.lock(), [host]);
    }

    assert_fails(
        s3("storage.s3.endpoint.url=https://other").1.get("k").await,
        "certificate",
    );
}

#[tokio::test(start_paused = true)]
async fn the_check_names_what_a_store_does_wrong() {
    let listing = format!("<R>{}</R>", contents("k"));
    let deleted = "<R><Deleted><Key>k</Key></Deleted></R>";
    let right = [
        (200, ""),
        (200, "first"),
        (200, &listing),
        (412, ""),
        (200, ""),
        (200, "second"),
        (412, ""),
        (200, deleted),
    ];

    for (steps, error) in [
        (1, "not return"),
        (2, "not list"),
        (3, "(If-None-Match)"),
        (6, "(If-Match)"),
        (8, "deleted"),
    ] {
        let (server, bucket) = s3("");
        server.answer(200, "<R/>");
        right[..steps]
            .iter()
            .for_each(|(status, body)| server.answer(*status, body));
        server.answer(200, "<R/>");
        assert_fails(check(&*bucket, "k").await, error);
    }
}
