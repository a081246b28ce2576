//! Which settings are accepted.

use super::{assert_fails, parse};
use crate::names;

#[test]
fn wrong_settings_are_named() {
    assert_fails(parse("storage.root="), "needs a bucket");
    assert_fails(
        parse("storage.s3.region=r"),
        "needs rsm.config.storage.s3.bucket.name",
    );
    assert_fails(parse("storage.root=s3://b"), "not a URL");

    for (setting, error) in [
        (
            "storage.aws.secret=SECRET",
            "rsm.config.storage.aws.secret is no setting",
        ),
        ("storage.root=/b", "two stores"),
        ("storage.azure.sas.token=SECRET", "two stores"),
        ("storage.backend.class=a.GcsStorage", "does not fit"),
        ("encryption.enabled=true", "not supported"),
        ("storage.s3.bucket.name=s3://b", "must be a name"),
        ("key.prefix=a/../b", "key.prefix must be"),
        ("storage.s3.path.style.access.enabled=yes", "true or false"),
        ("storage.s3.endpoint.url=store:9000", "must be a URL"),
        (
            "storage.s3.endpoint.url=http://store:99999",
            "must be a URL",
        ),
        (
            "storage.s3.endpoint.url=http://user:SECRET@store:1",
            "must be a URL",
        ),
        (
            "storage.s3.endpoint.url=http://store/?sig=SECRET",
            "must be a URL",
        ),
        (
            "storage.aws.secret.access.key=SECRET",
            "needs rsm.config.storage.aws.access.key.id",
        ),
        (
            "storage.aws.credentials.file=/f storage.instance.metadata.enabled=true",
            "exclude each other",
        ),
    ] {
        assert_fails(parse(&format!("storage.s3.bucket.name=b {setting}")), error);
    }
}

#[test]
fn the_settings_of_the_plug_in_are_accepted() {
    let settings = parse(
        "storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage storage.s3.bucket.name=b \
         key.prefix=p/ chunk.size=1 fetch.chunk.cache.size=1 encryption.enabled=FALSE AWS_SESSION_TOKEN=SECRET",
    );
    assert_eq!(format!("{settings:?}"), "Ok(BucketSettings(s3://b/p))");
    assert_eq!(
        settings.unwrap().without_effect,
        ["chunk.size", "fetch.chunk.cache.size"]
    );
}

#[test]
fn the_manual_has_every_setting() {
    let manual = include_str!("../../../../docs/buckets.md");
    let own = names::STORES.iter().flat_map(|(.., own)| *own);
    for name in own
        .chain(names::OF_CLOUDS)
        .chain(names::WITHOUT_EFFECT)
        .chain(names::FIXED.iter().map(|it| &it.0))
    {
        assert!(manual.contains(&format!("`{name}")), "{name}");
    }
}
