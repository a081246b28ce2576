//! The printed texts, and the forms in which clients send one schema.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_schemas::Strictness;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::{new, parse, proto3, serialized};

const ORDER: &str = r#"syntax = "proto3"; package io.confluent.shop; import "google/protobuf/timestamp.proto";
    option java_package = "shop"; enum Status { NEW = 0; }
    message Order { // A comment.
      oneof payment { string card = 4; } reserved 9 to max;
      optional int32 size = 2 [(confluent.field_meta) = { tags: ["PII"] params { key: "a" value: "b" } }];
      map<string, Line> lines = 1; google.protobuf.Timestamp placed_at = 3; message Line {}
    }"#;

#[test]
fn the_canonical_text_groups_statements_by_their_kind() {
    let expected = r#"syntax = "proto3";
package io.confluent.shop;

import "google/protobuf/timestamp.proto";

option java_package = "shop";

message Order {
  reserved 9 to max;

  optional int32 size = 2 [(confluent.field_meta) = {
    tags: [
      "PII"
    ],
    params: {
      key: "a",
      value: "b"
    }
  }];
  map<string, Line> lines = 1;
  google.protobuf.Timestamp placed_at = 3;

  oneof payment {
    string card = 4;
  }

  message Line {}
}
enum Status {
  NEW = 0;
}
"#;

    assert_eq!(new(ORDER).canonical_text(), expected);
}

#[test]
fn all_forms_of_a_schema_match() {
    let entry = "message LinesEntry { option map_entry = true; string key = 1; Line value = 2; }";
    let of_java = ORDER.replace(
        "map<string, Line> lines = 1;",
        &format!("repeated LinesEntry lines = 1; {entry}"),
    );

    let with_json_name = ORDER.replace("placed_at = 3", "placed_at = 3 [json_name = 'placedAt']");
    let original = new(ORDER);
    for text in [
        of_java,
        with_json_name,
        serialized(&original),
        original.normalized_text(),
    ] {
        assert_eq!(new(&text).lookup_text(), original.lookup_text());
        assert_eq!(new(&text).normalized_text(), original.normalized_text());
    }

    assert!(
        new(&serialized(&original))
            .canonical_text()
            .contains("\"PII\"")
    );
    assert_ne!(
        new(&ORDER.replace("PII", "PUBLIC")).lookup_text(),
        original.lookup_text()
    );
    assert_ne!(
        new(&ORDER.replace("optional", "")).lookup_text(),
        original.lookup_text()
    );
}

#[test]
fn messages_keep_their_indexes() {
    assert_ne!(
        new("message A {} message B {}").lookup_text(),
        new("message B {} message A {}").lookup_text()
    );

    let schema = new(&proto3(
        "message M { message A {} map<bool, A> a = 1; message B {} map<bool, A> b = 2; }",
    ));
    assert_eq!(
        serialized(&new(&schema.canonical_text())),
        serialized(&schema)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_schema_is_refused_or_can_be_read_again(place: usize, byte in 0..128_u8, is_descriptor: bool) {
        let mut bytes = if is_descriptor { STANDARD.decode(serialized(&new(ORDER))).unwrap() } else { ORDER.into() };
        let place = place % bytes.len();
        bytes[place] = byte;
        let text = if is_descriptor { STANDARD.encode(bytes) } else { String::from_utf8(bytes).unwrap() };
        if let Ok(stored) = parse(&text, Strictness::Stored) {
            prop_assert!(stored.lookup_text().len() + serialized(&stored).len() > 0);
        }
        if let Ok(schema) = parse(&text, Strictness::New) {
            for again in [schema.canonical_text(), schema.normalized_text(), serialized(&schema)] {
                prop_assert_eq!(new(&again).lookup_text(), schema.lookup_text());
            }
        }
    }
}
