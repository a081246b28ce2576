//! The printed texts, and the forms in which clients send one schema.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_schemas::Strictness;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::{model, new, parse, proto3, serialized};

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
    // No message follows the entry of the map.
    let map = "map<string, Line> lines = 1;";
    let order = ORDER
        .replace(" message Line {}", "")
        .replace("oneof", "message Line {} oneof");
    let entry = "message LinesEntry { option map_entry = true; string key = 1; Line value = 2; }";
    let of_java = order.replace(map, &format!("repeated LinesEntry lines = 1; {entry}"));

    let with_json_name = order.replace("placed_at = 3", "placed_at = 3 [json_name = 'placedAt']");
    let original = new(&order);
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
        new(&order.replace("PII", "PUBLIC")).lookup_text(),
        original.lookup_text()
    );
    assert_ne!(
        new(&order.replace("optional", "")).lookup_text(),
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

#[test]
fn a_declared_entry_keeps_its_place_before_a_message() {
    let entry = "message AEntry { option map_entry = true; bool key = 1; bool value = 2; }";
    let declared = new(&proto3(&format!(
        "message M {{ repeated AEntry a = 1; {entry} message B {{}} }}"
    )));
    let implicit = new(&proto3("message M { map<bool, bool> a = 1; message B {} }"));
    let descriptor = new(&serialized(&implicit));
    assert_ne!(declared.lookup_text(), implicit.lookup_text());
    assert_eq!(declared.lookup_text(), descriptor.lookup_text());

    for (schema, index) in [(&declared, 1), (&descriptor, 1), (&implicit, 0)] {
        for text in [schema.canonical_text(), schema.normalized_text()] {
            let stored = new(&text);
            assert_eq!(
                model(&stored).indexes_of("M.B"),
                Some(vec![0, index]),
                "{text}"
            );
            assert_eq!(model(&stored).has_ambiguous_index(), index == 0, "{text}");
        }
    }

    assert_eq!(
        model(&declared).folded_text(),
        Some(implicit.normalized_text())
    );
    assert_eq!(model(&implicit).folded_text(), None);
}

#[test]
fn the_reduced_text_lacks_what_confluent_drops_from_a_descriptor() {
    let file = |[import, field, oneof, method]: [&str; 4]| {
        proto3(&format!(
            "import {import} 'google/protobuf/descriptor.proto';
             extend google.protobuf.FieldOptions {{ bool personal = 50001; }}
             message M {{ M a = 1 [deprecated = true, (confluent.field_meta).doc = 'a' {field}];
                          oneof o {{ {oneof} bool b = 2; }} }}
             service S {{ rpc Get (M) returns (M) {method} }}"
        ))
    };

    let whole = new(&file([
        "weak",
        ", (personal) = true, lazy = true",
        "option (a) = 1;",
        "{ option (b) = 1; }",
    ]));
    let stored = new(&file(["", "", "", ";"]));
    assert_ne!(whole.lookup_text(), stored.lookup_text());
    assert_eq!(model(&whole).reduced_lookup_text(), stored.lookup_text());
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
            for again in [schema.canonical_text(), schema.normalized_text()] {
                prop_assert_eq!(new(&again).lookup_text(), schema.lookup_text());
            }

            // A descriptor declares the entries of maps, and lacks the options that nothing declares.
            let descriptor = new(&serialized(&schema));
            prop_assert_eq!(new(&descriptor.canonical_text()).lookup_text(), descriptor.lookup_text());
        }
    }
}
