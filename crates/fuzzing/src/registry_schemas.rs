//! A schema of Avro, Protobuf or JSON Schema, a schema that it refers to, the header that names it, and a value. The
//! input is a byte for the type of the schema, and these four with a separator between them. The schema is also
//! parsed, printed and compared as a registry does it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dohle_record_formats::{
    Decoded, Format, Part, Payload, Reference, Schema, SchemaLookup, SchemaType,
};
use dohle_schemas::{Effort, SchemaError, Strictness};
use serde_json::Value;

use crate::record_formats::check;

/// Separates the parts of the input. It occurs in no text, and in none of the recorded descriptors.
const SEPARATOR: u8 = 0xfd;
const AVRO: u8 = 0;
const PROTOBUF_SOURCE: u8 = 1;
/// The type of schema for a Protobuf descriptor. The input has the descriptor without its Base64, so that mutations
/// keep that valid.
const PROTOBUF_DESCRIPTOR: u8 = 2;
const JSON: u8 = 3;
/// What the recorded Protobuf schemas import. Avro ignores the name of a reference.
const REFERENCE_NAME: &str = "shop/customer.proto";

/// Checks that the printed texts are stable, and that a new schema reads itself.
fn check_model(
    schema_type: SchemaType,
    text: &str,
    references: &[Reference<'_>],
    strictness: Strictness,
) {
    let parse =
        |text: &str| dohle_schemas::Schema::parse(schema_type, text, references, strictness);
    let Ok(schema) = parse(text) else { return };
    for print in [
        dohle_schemas::Schema::canonical_text,
        dohle_schemas::Schema::normalized_text,
    ] {
        let printed = print(&schema);
        match parse(&printed) {
            // A file of Protobuf may declare nothing. The registry refuses that.
            _ if printed.is_empty() => {}
            Ok(again) => assert_eq!(print(&again), printed),
            // A printed text can be longer than its source.
            Err(SchemaError::TooLarge { .. }) => {}
            Err(error) => panic!("{error} in the printed text {printed}"),
        }
    }

    std::hint::black_box(schema.lookup_text());

    // A comparison may reach its limit, and a stored schema may contradict itself, as with two fields of one name.
    let faults = schema
        .incompatibilities(&schema, &mut Effort::default())
        .unwrap_or_default();

    if strictness == Strictness::New {
        // As in Java, an Avro field whose alias names another field cannot read its own record.
        let is_ambiguous = faults
            .iter()
            .any(|fault| fault.kind == "AMBIGUOUS_FIELD_ALIAS");
        assert!(faults.is_empty() || is_ambiguous, "{faults:?}");
    }
}

fn decoded(data: &[u8]) -> Option<Decoded> {
    let (&kind, rest) = data.split_first()?;
    let mut parts = rest.splitn(4, |byte| *byte == SEPARATOR);
    let schema = parts.next()?;
    let reference = parts.next()?;
    let header = parts.next()?;
    let value = parts.next()?;

    let text = |bytes: &[u8]| match kind {
        PROTOBUF_DESCRIPTOR => STANDARD.encode(bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    let schema_type = match kind {
        AVRO => SchemaType::Avro,
        PROTOBUF_SOURCE | PROTOBUF_DESCRIPTOR => SchemaType::Protobuf,
        _ => SchemaType::Json,
    };

    let schema = text(schema);
    let reference = text(reference);
    let references = Vec::from_iter((!reference.is_empty()).then_some(Reference {
        name: REFERENCE_NAME,
        text: &reference,
    }));
    for strictness in [Strictness::New, Strictness::Stored] {
        check_model(schema_type, &schema, &references, strictness);
    }

    let schema = Schema::parse(schema_type, &schema, &references).ok()?;
    let headers = [(
        "__value_schema_id".to_owned(),
        (!header.is_empty()).then(|| Bytes::copy_from_slice(header)),
    )];

    let value = Bytes::copy_from_slice(value);
    let payload = Payload {
        part: Part::Value,
        topic: "topic",
        key: None,
        value: Some(&value),
        headers: &headers,
    };

    Some(check(
        payload,
        Some(Format::SchemaRegistry),
        SchemaLookup::Found(&schema),
    ))
}

/// Runs the target.
pub fn run(data: &[u8]) {
    decoded(data);
}

/// The records that `confluent-kafka` has written, with their schemas.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let recording = include_str!("../../record-formats/tests/confluent-kafka.json");
    let recording: Value = serde_json::from_str(recording).expect("the recording is JSON");

    let registry = &recording["registry"];
    let text = |json: &Value| json.as_str().unwrap_or_default().to_owned();
    let mut seeds = Vec::new();
    for record in recording["records"]
        .as_array()
        .expect("the recording has records")
    {
        let [header, value] = [&record["headers"]["__value_schema_id"], &record["value"]]
            .map(|json| Bytes::from(hex::decode(text(json)).expect("the bytes are in hex")));
        let headers = [(
            "__value_schema_id".to_owned(),
            Some(header.clone()).filter(|header| !header.is_empty()),
        )];
        let payload = Payload {
            part: Part::Value,
            topic: "topic",
            key: None,
            value: Some(&value),
            headers: &headers,
        };

        let id = payload
            .schema_id(None)
            .expect("the record names its schema");
        let entry = &registry[format!(
            "/schemas/{}/{id}",
            if header.is_empty() { "ids" } else { "guids" }
        )];
        let subject = text(&entry["references"][0]["subject"]).replace('/', "%2F");
        let entries = [entry, &registry[format!("/subjects/{subject}/versions/1")]];
        let sources = entries.map(|entry| text(&entry["schema"]).into_bytes());

        let mut add = |kind: u8, [schema, reference]: [Vec<u8>; 2]| {
            seeds.push(
                [
                    vec![kind],
                    [&schema[..], &reference, &header, &value].join(&SEPARATOR),
                ]
                .concat(),
            );
        };

        match entry["schemaType"].as_str() {
            None => add(AVRO, sources),
            Some("JSON") => add(JSON, sources),
            Some(_) => {
                add(PROTOBUF_SOURCE, sources);

                let descriptor = |entry: &Value| {
                    STANDARD
                        .decode(text(&entry["descriptor"]))
                        .expect("it is Base64")
                };
                add(PROTOBUF_DESCRIPTOR, entries.map(descriptor));
            }
        }
    }

    seeds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_is_decoded_with_its_schema() {
        for (index, seed) in seeds().iter().enumerate() {
            assert_eq!(
                decoded(seed).map(|decoded| decoded.problem),
                Some(None),
                "seed {index}"
            );
        }
    }
}
