//! Sources that only speak Kafka's protocol. A proxy in front of a node imitates what their documentation describes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::observer::Observer;
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::{ApiVersionsResponse, DescribeConfigsResponse, MetadataResponse};
use dohle_protocol::{ApiKey, Message, Reader, Writer};

use crate::mirror_command::run;

const TOPIC_RESOURCE: i8 = 2;
const SET_FOR_TOPIC: i8 = 1;

/// How a product differs from Kafka.
#[derive(Clone, Copy, Default)]
struct Product {
    topic_settings: &'static [(&'static str, &'static str)],
    missing_apis: &'static [ApiKey],
    fetch_version_max: Option<i16>,
}

pub(super) fn settings_are_translated_or_named() -> Result<()> {
    let topic_settings = &[
        ("delete.retention.ms", "-1"),
        ("segment.ms", "-1"),
        ("max.compaction.lag.ms", "-1"),
        ("redpanda.remote.write", "true"),
        ("confluent.value.schema.validation", "true"),
    ];

    let source = source()?;
    let copy = Broker::start(BrokerOptions::default())?;

    let create = create_line(
        &source,
        Product {
            topic_settings,
            ..Product::default()
        },
    )?;

    let printed = run(&copy, &create, 0, "It copies 1 topic.")?;
    ensure!(
        printed.contains("redpanda.remote.write") && printed.contains("confluent.value"),
        "{printed}"
    );

    run(
        &copy,
        "mirror verify --mirror main",
        0,
        "Compared 3 offsets",
    )?;

    run(
        &copy,
        "kafka-configs --describe --topic orders",
        0,
        "delete.retention.ms=3155760000000",
    )
    .map(drop)
}

pub(super) fn missing_apis_are_named() -> Result<()> {
    let source = source()?;
    let copy = Broker::start(BrokerOptions::default())?;

    let without = |missing_apis| {
        create_line(
            &source,
            Product {
                missing_apis,
                ..Product::default()
            },
        )
    };

    run(
        &copy,
        &without(&[ApiKey::OffsetForLeaderEpoch])?,
        1,
        "lacks the API OffsetForLeaderEpoch",
    )?;

    run(
        &copy,
        &without(&[ApiKey::DescribeConfigs])?,
        1,
        "lacks the API DescribeConfigs",
    )?;

    let old_fetch = Product {
        fetch_version_max: Some(6),
        ..Product::default()
    };
    run(
        &copy,
        &create_line(&source, old_fetch)?,
        1,
        "version 11 of Fetch",
    )?;

    let optional = &[
        ApiKey::DescribeAcls,
        ApiKey::DescribeClientQuotas,
        ApiKey::DescribeUserScramCredentials,
        ApiKey::DescribeProducers,
        ApiKey::DescribeShareGroupOffsets,
    ];

    let printed = run(&copy, &without(optional)?, 0, "ACLs are not copied")?;
    ensure!(
        printed.to_lowercase().contains("quotas are not copied"),
        "{printed}"
    );

    run(
        &copy,
        "mirror stop --mirror main --quiet-time 0",
        0,
        "now admit producers: orders",
    )?;

    ensure!(Observer::new(&copy.bootstrap())?.records("orders")?.len() == 3);

    Ok(())
}

fn source() -> Result<Broker> {
    let source = Broker::start(BrokerOptions::default())?;
    run(&source, "kafka-topics --create --topic orders", 0, "")?;
    Observer::new(&source.bootstrap())?.send_numbered("orders", 0, "order", 3)?;
    Ok(source)
}

/// Starts a proxy, which runs until the tests end. Returns the command that mirrors it.
fn create_line(source: &Broker, product: Product) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let behind = source.bootstrap();
    let line = format!(
        "mirror create --mirror main --source {}",
        listener.local_addr()?
    );

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let behind = behind.clone();
            thread::spawn(move || {
                product
                    .serve(&client, &behind)
                    .is_err_and(|_| client.shutdown(Shutdown::Both).is_ok())
            });
        }
    });

    Ok(line)
}

fn read_frame(mut stream: &TcpStream) -> Result<Bytes> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = vec![0; usize::try_from(i32::from_be_bytes(size))?];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}

fn write_frame(mut stream: &TcpStream, frame: &[u8]) -> Result<()> {
    Ok(stream.write_all(&[&i32::try_from(frame.len())?.to_be_bytes(), frame].concat())?)
}

fn rewrite<M: Message>(
    request: &RequestHeader,
    key: ApiKey,
    frame: &Bytes,
    change: impl Fn(&mut M),
) -> Result<Bytes> {
    let mut writer = Writer::new();
    encode_response_header(
        &mut writer,
        key,
        request.api_version,
        request.correlation_id,
    );

    let body = frame.slice(writer.as_slice().len()..);
    let mut response = M::decode(&mut Reader::new(&body), request.api_version)?;
    change(&mut response);
    response.encode(&mut writer, request.api_version);

    Ok(writer.into_bytes())
}

impl Product {
    /// Ends with the connection. As in Kafka, a request for an API that is not offered closes that.
    fn serve(self, client: &TcpStream, behind: &str) -> Result<()> {
        let broker = TcpStream::connect(behind)?;
        let own = client.local_addr()?;
        loop {
            let request = read_frame(client)?;
            let header = RequestHeader::decode(&mut Reader::new(&request))?;
            let key = ApiKey::from_code(header.api_key).context("an unknown API")?;
            ensure!(!self.missing_apis.contains(&key));

            write_frame(&broker, &request)?;

            let frame = read_frame(&broker)?;
            let frame = match key {
                ApiKey::ApiVersions => {
                    rewrite(&header, key, &frame, |it| self.change_versions(it))?
                }
                ApiKey::DescribeConfigs => {
                    rewrite(&header, key, &frame, |it| self.change_settings(it))?
                }
                ApiKey::Metadata => {
                    rewrite(&header, key, &frame, |response: &mut MetadataResponse| {
                        for broker in &mut response.brokers {
                            broker.host = own.ip().to_string();
                            broker.port = own.port().into();
                        }
                    })?
                }
                _ => frame,
            };

            write_frame(client, &frame)?;
        }
    }

    fn change_versions(self, response: &mut ApiVersionsResponse) {
        let is_offered = |key: ApiKey| !key.is_own() && !self.missing_apis.contains(&key);
        response
            .api_keys
            .retain(|api| ApiKey::from_code(api.api_key).is_some_and(is_offered));

        for api in response
            .api_keys
            .iter_mut()
            .filter(|api| api.api_key == ApiKey::Fetch.code())
        {
            api.max_version = self.fetch_version_max.unwrap_or(api.max_version);
        }

        response.supported_features.clear();
        response.finalized_features.clear();
    }

    fn change_settings(self, response: &mut DescribeConfigsResponse) {
        for topic in response
            .results
            .iter_mut()
            .filter(|result| result.resource_type == TOPIC_RESOURCE)
        {
            for (name, value) in self.topic_settings {
                topic.configs.retain(|config| config.name != *name);
                topic.configs.push(DescribeConfigsResourceResult {
                    name: (*name).to_owned(),
                    value: Some((*value).to_owned()),
                    config_source: SET_FOR_TOPIC,
                    ..Default::default()
                });
            }
        }
    }
}
