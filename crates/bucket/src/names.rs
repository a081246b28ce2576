//! The names of the settings, without `rsm.config.`. Most are those of Aiven's plug-in for Kafka.

use crate::settings::Store;

pub(crate) const BACKEND: &str = "storage.backend.class";
pub(crate) const PREFIX: &str = "key.prefix";
pub(crate) const INSTANCE_METADATA: &str = "storage.instance.metadata.enabled";
pub(crate) const CHECKSUM: &str = "storage.checksum.check.enabled";

pub(crate) const ROOT: &str = "storage.root";
/// The setting of Kafka's `LocalTieredStorage`.
pub(crate) const DIR: &str = "dir";

pub(crate) const S3_BUCKET: &str = "storage.s3.bucket.name";
pub(crate) const S3_REGION: &str = "storage.s3.region";
pub(crate) const S3_ENDPOINT: &str = "storage.s3.endpoint.url";
pub(crate) const S3_PATH_STYLE: &str = "storage.s3.path.style.access.enabled";
pub(crate) const S3_LEGACY: &str = "storage.s3.legacy.md5.plugin.enabled";
pub(crate) const AWS_KEY_ID: &str = "storage.aws.access.key.id";
pub(crate) const AWS_SECRET: &str = "storage.aws.secret.access.key";
pub(crate) const AWS_TOKEN: &str = "storage.aws.session.token";
pub(crate) const AWS_FILE: &str = "storage.aws.credentials.file";
pub(crate) const AWS_CHECKSUM: &str = "storage.aws.checksum.check.enabled";

pub(crate) const GCS_BUCKET: &str = "storage.gcs.bucket.name";
pub(crate) const GCS_ENDPOINT: &str = "storage.gcs.endpoint.url";
pub(crate) const GCS_JSON: &str = "storage.gcs.credentials.json";
pub(crate) const GCS_FILE: &str = "storage.gcs.credentials.path";
pub(crate) const GCS_DEFAULT: &str = "storage.gcs.credentials.default";

pub(crate) const AZURE_CONTAINER: &str = "storage.azure.container.name";
pub(crate) const AZURE_ACCOUNT: &str = "storage.azure.account.name";
pub(crate) const AZURE_ENDPOINT: &str = "storage.azure.endpoint.url";
pub(crate) const AZURE_KEY: &str = "storage.azure.account.key";
pub(crate) const AZURE_SAS: &str = "storage.azure.sas.token";
pub(crate) const AZURE_CONNECTION: &str = "storage.azure.connection.string";
pub(crate) const AZURE_FILE: &str = "storage.azure.credentials.file";

/// Each store with the class of its backend and its own settings. The first of those names the bucket.
pub(crate) const STORES: [(Store, &str, &[&str]); 5] = [
    (
        Store::S3,
        "S3Storage",
        &[
            S3_BUCKET,
            S3_REGION,
            S3_ENDPOINT,
            S3_PATH_STYLE,
            S3_LEGACY,
            AWS_KEY_ID,
            AWS_SECRET,
            AWS_TOKEN,
            AWS_FILE,
            AWS_CHECKSUM,
        ],
    ),
    (
        Store::Gcs,
        "GcsStorage",
        &[GCS_BUCKET, GCS_ENDPOINT, GCS_JSON, GCS_FILE, GCS_DEFAULT],
    ),
    (
        Store::Azure,
        "AzureBlobStorage",
        &[
            AZURE_CONTAINER,
            AZURE_ACCOUNT,
            AZURE_ENDPOINT,
            AZURE_KEY,
            AZURE_SAS,
            AZURE_CONNECTION,
            AZURE_FILE,
        ],
    ),
    (Store::Directory, "FileSystemStorage", &[ROOT]),
    (Store::Directory, "FileSystemStorage", &[DIR]),
];

/// The settings of every store but a directory.
pub(crate) const OF_CLOUDS: &[&str] = &[
    INSTANCE_METADATA,
    CHECKSUM,
    "storage.ssl.truststore.location",
    "storage.ssl.truststore.password",
    "storage.ssl.truststore.certificates",
];

pub(crate) const SWITCHES: &[&str] = &[
    INSTANCE_METADATA,
    CHECKSUM,
    S3_PATH_STYLE,
    S3_LEGACY,
    AWS_CHECKSUM,
    GCS_DEFAULT,
];

/// At most one of each group may be in use.
pub(crate) const ALTERNATIVES: &[&[&str]] = &[
    &[AWS_KEY_ID, AWS_FILE, INSTANCE_METADATA],
    &[GCS_JSON, GCS_FILE, INSTANCE_METADATA],
    &[GCS_JSON, GCS_FILE, GCS_DEFAULT],
    &[
        AZURE_KEY,
        AZURE_SAS,
        AZURE_CONNECTION,
        AZURE_FILE,
        INSTANCE_METADATA,
    ],
    &[AZURE_CONNECTION, AZURE_ACCOUNT],
    &[AZURE_CONNECTION, AZURE_ENDPOINT],
];

/// Settings with the only value that is supported, and the remedy for others.
pub(crate) const FIXED: &[(&str, &str, &str)] = &[
    (
        "encryption.enabled",
        "false",
        "let the store encrypt the bucket",
    ),
    (
        "compression.enabled",
        "false",
        "set compression.type for the topics",
    ),
    (
        "key.prefix.mask",
        "false",
        "choose a prefix that is no secret",
    ),
    ("segment.format", "kafka", "remove it"),
    (
        "storage.s3.storage.class",
        "STANDARD",
        "move objects with a lifecycle rule of the bucket",
    ),
    (
        "storage.aws.certificate.check.enabled",
        "true",
        "trust the store with rsm.config.storage.ssl.truststore.location",
    ),
    (
        "storage.aws.credentials.provider.class",
        "software.amazon.awssdk.auth.credentials.DefaultCredentialsProvider",
        "remove it, and for the machine's role set rsm.config.storage.instance.metadata.enabled=true",
    ),
];

/// The settings that only tune the plug-ins. A name that ends with a dot stands for all that start with it.
pub(crate) const WITHOUT_EFFECT: &[&str] = &[
    "chunk.size",
    "compression.heuristic.enabled",
    "custom.metadata.fields.include",
    "delete.on.close",
    "fetch.chunk.cache.",
    "fetch.indexes.cache.",
    "fetch.manifest.cache.",
    "metrics.",
    "storage.azure.upload.block.size",
    "storage.gcs.resumable.upload.chunk.size",
    "storage.overwrite.enabled",
    "storage.s3.api.call.attempt.timeout",
    "storage.s3.api.call.timeout",
    "storage.s3.multipart.upload.part.size",
    "storage.ssl.truststore.type",
    "upload.rate.limit.bytes.per.second",
];
