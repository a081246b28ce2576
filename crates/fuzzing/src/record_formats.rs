//! The key and the value of a record, in every format that needs no schema, and as a record of each internal topic. The
//! first byte of the input is the length of the key.

use bytes::Bytes;
use dohle_protocol::records::encode_versioned;
use dohle_protocol::records::share::{ShareSnapshotKey, ShareSnapshotValue, share_snapshot_value};
use dohle_record_formats::{Decoded, Format, Part, Payload, SchemaLookup, decode, json};

const TEXT_BYTES_MAX: usize = 4096;
const SHORT_TEXT_BYTES_MAX: usize = 21;

/// Decodes a payload with two limits, and checks what holds for every format.
pub(crate) fn check(
    payload: Payload<'_>,
    format: Option<Format>,
    schema: SchemaLookup<'_>,
) -> Decoded {
    let [long, short] = [TEXT_BYTES_MAX, SHORT_TEXT_BYTES_MAX].map(|limit| {
        let decoded = decode(payload, format, schema, limit).expect("the payload is not null");
        assert!(decoded.text.len() <= limit, "{decoded:?}");
        assert!(
            !decoded.is_json || json::is_valid(&decoded.text),
            "{decoded:?}"
        );

        decoded
    });

    assert!(
        format.is_none_or(|format| format == long.format) || long.problem.is_some(),
        "{long:?}"
    );

    // A decoder that stops early does not find the errors in the remaining bytes.
    if long.format == short.format && long.problem == short.problem {
        assert!(long.text.starts_with(&short.text), "{long:?} {short:?}");
        assert_eq!(
            short.is_truncated,
            short.text != long.text,
            "{long:?} {short:?}"
        );
    }

    long
}

fn check_json(text: &str) {
    assert_eq!(
        json::tokens(text)
            .map(|(_, piece)| piece)
            .collect::<String>(),
        text
    );

    let pretty = json::pretty(text);
    let selected = json::select(text, &["a", "1"]);
    assert!(json::compare_numbers(text, text).is_none_or(std::cmp::Ordering::is_eq));

    if json::is_valid(text) {
        let is_content = |(token, _): &(json::Token, &str)| *token != json::Token::Space;
        assert!(
            json::tokens(&pretty)
                .filter(is_content)
                .eq(json::tokens(text).filter(is_content)),
            "{pretty}"
        );
        assert!(selected.is_none_or(json::is_valid), "{selected:?}");
    }
}

/// Runs the target.
pub fn run(data: &[u8]) {
    let Some((key, value)) = data
        .split_first()
        .and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)))
    else {
        return;
    };

    let key = Bytes::copy_from_slice(key);
    let value = Bytes::copy_from_slice(value);
    let payload = Payload {
        part: Part::Value,
        topic: "topic",
        key: Some(&key),
        value: Some(&value),
        headers: &[],
    };

    for format in Format::ALL {
        let decoded = check(payload, Some(format), SchemaLookup::NoRegistry);
        // NaN has many encodings, and a UUID two.
        let is_exact =
            Format::WRITABLE.contains(&format) && decoded.text != "NaN" && format != Format::Uuid;
        if is_exact && decoded.problem.is_none() && !decoded.is_truncated {
            assert_eq!(
                format
                    .encode(&decoded.text)
                    .expect("decoded text can be encoded"),
                value
            );
        }
    }

    for topic in [
        "topic",
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
    ] {
        for part in [Part::Key, Part::Value] {
            check(
                Payload {
                    part,
                    topic,
                    ..payload
                },
                None,
                SchemaLookup::Unknown,
            );
        }
    }

    check_json(&String::from_utf8_lossy(&value));
}

/// JSON, numbers, Protobuf, and a record of each coordinator.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let share_key = encode_versioned(ShareSnapshotKey::TYPE, &ShareSnapshotKey::default(), 0);
    let state_batches = vec![share_snapshot_value::StateBatch::default()];
    let share_value = encode_versioned(
        0,
        &ShareSnapshotValue {
            state_batches,
            ..Default::default()
        },
        0,
    );

    let records: [(&[u8], &[u8]); 7] = [
        (
            b"text",
            r#"{"b\"":{}, "a":[-1.5e3,{"ü":null},"x"]}"#.as_bytes(),
        ),
        (b"\0\0\0\x07", b"\0\0\x01\x9b\x7c\0\0\x01"),
        (b"", b"-0.0120e+17"),
        (
            b"",
            b"\x08\x96\x01\x12\x02hi\x1a\x02\x08\x01\x25\0\0\x80\x3f\x2b\x0a\x01\xff\x2c",
        ),
        (
            b"\0\x01\0\x01g\0\x01t\0\0\0\x02",
            &[&[0, 3][..], &[0; 22]].concat(),
        ),
        (
            b"\0\0\0\x01t",
            &[&[0; 17][..], b"\0\0\0\x01\0\x01t\0\0\0\x01", &[0; 20]].concat(),
        ),
        (&share_key, &share_value),
    ];

    records
        .map(|(key, value)| [&[key.len() as u8][..], key, value].concat())
        .into()
}
