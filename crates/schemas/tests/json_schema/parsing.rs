//! Texts, addresses and the rules for new schemas.

use dohle_schemas::Strictness;

use crate::{DRAFT_4, DRAFT_2020, faults, json, parse_with, schema, validate};

#[test]
fn the_canonical_text_keeps_the_order_and_the_normalized_one_sorts() {
    let schema =
        schema("{ 'type': 'object',\n 'properties': {'b': true, 'a': {'enum': [2, 1.0]}} }");
    assert_eq!(
        schema.canonical_text(),
        json("{'type':'object','properties':{'b':true,'a':{'enum':[2,1.0]}}}")
    );
    assert_eq!(
        schema.normalized_text(),
        json("{'properties':{'a':{'enum':[2,1.0]},'b':true},'type':'object'}")
    );
}

#[test]
fn the_lookup_text_covers_the_references() {
    let lookup = |text| {
        parse_with("{'$ref':'a'}", &[("a", text)], Strictness::New)
            .unwrap()
            .lookup_text()
    };
    assert_eq!(lookup("{ }"), lookup("{}"));
    assert_ne!(lookup("false"), lookup("{}"));
}

#[test]
fn a_malformed_keyword_is_refused_with_its_place_unless_the_schema_is_stored() {
    for (text, message) in [
        (
            "{'properties':{'a':{'type':'int'}}}",
            "#/properties/a/type must be null, boolean",
        ),
        (
            "{'properties':{'a':'string'}}",
            "#/properties/a must be a schema",
        ),
        (
            "{'anyOf':[{'required':true}]}",
            "#/anyOf/0/required must be a list of names",
        ),
        ("{'oneOf':[]}", "at least one schema"),
        ("{'maxLength':-1}", "not negative"),
        ("{'multipleOf':0}", "above 0"),
        ("{'exclusiveMinimum':true}", "must be a number"),
        (
            &format!("{{{DRAFT_4},'exclusiveMinimum':1}}"),
            "true or false",
        ),
        (&format!("{{{DRAFT_2020},'items':[]}}"), "prefixItems"),
        (
            "{'$schema':'http://json-schema.org/draft-03/schema#'}",
            "draft-03 of JSON Schema is not supported",
        ),
        ("{'$ref':'#/definitions/a'}", "does not have"),
        (
            "{'$ref':'https://example.com/a.json'}",
            "Nothing is fetched",
        ),
    ] {
        let error = parse_with(text, &[], Strictness::New)
            .unwrap_err()
            .to_string();
        assert!(error.contains(message), "{text}: {error}");
        assert!(parse_with(text, &[], Strictness::Stored).is_ok(), "{text}");
    }

    assert!(parse_with("'string'", &[], Strictness::Stored).is_err());
}

#[test]
fn a_ref_finds_pointers_ids_anchors_and_references() {
    let references = [
        ("common/null.json", "{'type':'null'}"),
        ("common/alias.json", "{'$ref':'null.json'}"),
        (
            "named",
            "{'$id':'urn:example:n','definitions':{'n':{'$ref':'#/definitions/m'},'m':{'type':'null'}}}",
        ),
    ];

    for text in [
        "{'$ref':'#/x/a~1b%20c/0','x':{'a/b c':[{'type':'null'}]}}",
        "{'$ref':'#n','definitions':{'a':{'$id':'#n','type':'null'}}}",
        &format!("{{{DRAFT_4},'$ref':'#n','definitions':{{'a':{{'id':'#n','type':'null'}}}}}}"),
        &format!("{{{DRAFT_2020},'$ref':'#n','$defs':{{'a':{{'$anchor':'n','type':'null'}}}}}}"),
        "{'$id':'http://example.com/a/b','$ref':'../c','definitions':{'c':{'$id':'/c','type':'null'}}}",
        "{'$ref':'common/alias.json'}",
        "{'$id':'http://example.com/a/b','$ref':'./common/alias.json#'}",
        "{'$ref':'named#/definitions/n'}",
        "{'$ref':'urn:example:n#/definitions/n'}",
    ] {
        let schema = parse_with(text, &references, Strictness::New)
            .unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(validate(&schema, "null"), Ok(()), "{text}");
        assert_eq!(
            validate(&schema, "1").unwrap_err(),
            "the value at # must have the type null",
            "{text}"
        );
    }
}

#[test]
fn keywords_beside_a_ref_count_since_2019() {
    let rest = "'$ref':'#/$defs/a','$defs':{'a':true},'type':'null'";
    assert!(validate(&schema(&format!("{{{rest}}}")), "1").is_ok());
    assert!(validate(&schema(&format!("{{{DRAFT_2020},{rest}}}")), "1").is_err());
}

#[test]
fn a_definition_may_be_broken_until_something_uses_it() {
    let definitions =
        "'definitions':{'a':{'$id':'#n','type':'null'},'b':{'type':'int'},'c':{'$ref':'#/d'}}";
    for (target, is_valid) in [
        ("#/definitions/a", true),
        ("#n", true),
        ("#/definitions/b", false),
        ("#/definitions/c", false),
    ] {
        let text = format!("{{'items':{{'$ref':'{target}'}},{definitions}}}");
        assert_eq!(
            parse_with(&text, &[], Strictness::New).is_ok(),
            is_valid,
            "{target}"
        );
    }
}

#[test]
fn the_lookup_text_ignores_the_spelling_of_a_fraction() {
    let lookup = |number: &str| schema(&format!("{{'enum':[{number}]}}")).lookup_text();
    assert_eq!(lookup("1e-07"), lookup("1E-7"));
    assert_eq!(lookup("0.00000010"), lookup("1E-7"));
    assert_ne!(lookup("1.0"), lookup("1"));
}

#[test]
fn the_number_of_matching_items_may_only_widen() {
    let array = |bound: &str| {
        format!("{{{DRAFT_2020},'type':'array','contains':{{'type':'null'}},{bound}}}")
    };
    for (narrow, wide, kind) in [
        (
            "'minContains':3",
            "'minContains':1",
            "MIN_CONTAINS_INCREASED",
        ),
        (
            "'maxContains':1",
            "'maxContains':3",
            "MAX_CONTAINS_DECREASED",
        ),
    ] {
        assert_eq!(faults(&array(wide), &array(narrow))[0].kind, kind);
        assert_eq!(faults(&array(narrow), &array(wide)), []);
    }
}
