//! Which values are valid, and what a refusal says.

use dohle_schemas::Strictness;

use crate::{DRAFT_4, DRAFT_2019, DRAFT_2020, parse_with, schema, validate};

#[test]
fn each_keyword_accepts_and_refuses() {
    for (keywords, valid, invalid, message) in [
        (
            "'type':['integer','null']",
            "1.0",
            "1.5",
            "# must have the type integer or null",
        ),
        (
            "'enum':[1,'a']",
            "1e0",
            "2",
            "must be in the enum [\"a\", 1]",
        ),
        (
            "'const':{'a':1,'b':[]}",
            "{'b':[],'a':1.0}",
            "{}",
            "must be the const",
        ),
        (
            "'exclusiveMinimum':-0.5",
            "-0.25",
            "-5e-1",
            "breaks exclusiveMinimum -0.5",
        ),
        (
            "'multipleOf':0.01",
            "19.99",
            "0.001",
            "breaks multipleOf 0.01",
        ),
        ("'maxLength':1", "'ä'", "'ab'", "breaks maxLength 1 with 2"),
        (
            r"'pattern':'^\\d[\\w.[]$'",
            "'1['",
            "'٣a'",
            "does not match the pattern",
        ),
        (
            "'prefixItems':[true],'items':{'type':'null'}",
            "[1,null]",
            "[1,2]",
            "#/1 must have the type null",
        ),
        ("'uniqueItems':true", "[1,'1']", "[1,1.0]", "uniqueItems"),
        ("'contains':{'const':1}", "[0,1]", "[0]", "contains"),
        (
            "'contains':{'const':1},'minContains':0,'maxContains':1",
            "[]",
            "[1,1]",
            "maxContains",
        ),
        (
            "'contains':{'const':1},'unevaluatedItems':false",
            "[1]",
            "[1,2]",
            "#/1 is not allowed",
        ),
        (
            "'required':['a']",
            "{'a':1}",
            "{}",
            "lacks the property \"a\", which is required",
        ),
        (
            "'patternProperties':{'^x':true},'additionalProperties':false",
            "{'xa':1}",
            "{'a':1}",
            "#/a is not allowed",
        ),
        (
            "'propertyNames':{'maxLength':1}",
            "{'a':1}",
            "{'ab':1}",
            "the name ab breaks maxLength",
        ),
        (
            "'dependentRequired':{'a':['b']}",
            "{'b':1}",
            "{'a':1}",
            "another one depends on",
        ),
        (
            "'dependentSchemas':{'a':{'minProperties':2}}",
            "{'b':1}",
            "{'a':1}",
            "minProperties",
        ),
        (
            "'allOf':[{'properties':{'a':true}}],'unevaluatedProperties':false",
            "{'a':1}",
            "{'b':1}",
            "#/b is not",
        ),
        (
            "'anyOf':[{'type':'null'},{'items':{'minimum':1}}]",
            "[1]",
            "[0]",
            "#/0 breaks minimum 1",
        ),
        (
            "'oneOf':[{'minimum':1},{'maximum':2}]",
            "0",
            "1",
            "matches 2 branches of oneOf",
        ),
        (
            "'not':{'type':'null'}",
            "0",
            "null",
            "matches the schema of not",
        ),
        (
            "'if':{'minimum':5},'then':{'multipleOf':5},'else':{'const':1}",
            "10",
            "2",
            "const 1",
        ),
    ] {
        let schema = schema(&format!("{{{DRAFT_2020},{keywords}}}"));
        assert_eq!(validate(&schema, valid), Ok(()), "{keywords}");
        let error = validate(&schema, invalid).unwrap_err();
        assert!(error.contains(message), "{keywords}: {error}");
    }
}

#[test]
fn draft_4_has_its_own_rules() {
    let schema = schema(&format!(
        "{{{DRAFT_4},'type':'integer','maximum':2,'exclusiveMaximum':true,'const':0}}"
    ));
    assert_eq!(
        ["1", "1.0", "2"].map(|it| validate(&schema, it).is_ok()),
        [true, false, false]
    );
}

#[test]
fn a_dynamic_reference_with_one_target_is_followed() {
    let schema = schema(&format!(
        "{{{DRAFT_2019},'$recursiveAnchor':true,'maxItems':1,'items':{{'$recursiveRef':'#'}}}}"
    ));
    assert!(
        validate(&schema, "[[1,2]]")
            .unwrap_err()
            .contains("#/0 breaks maxItems")
    );
}

#[test]
fn what_cannot_be_checked_is_named_and_never_passes() {
    let rivals =
        "'$dynamicAnchor':'n','$defs':{'a':{'$id':'a','$dynamicAnchor':'n'}},'$dynamicRef':'a#n'";
    for (text, message) in [
        ("{'not':{'pattern':'(?=a)'}}", "the pattern (?=a)"),
        ("{'maxLength':'1'}", "malformed maxLength"),
        ("{'$ref':'lost.json'}", "lost.json has no target"),
        (&format!("{{{DRAFT_2020},{rivals}}}"), "a#n is dynamic"),
        ("{'$ref':'#'}", "200 levels"),
    ] {
        let error =
            validate(&parse_with(text, &[], Strictness::Stored).unwrap(), "'a'").unwrap_err();
        assert!(
            error.contains("cannot be checked") && error.contains(message),
            "{text}: {error}"
        );
    }
}
