//! Which changes are allowed at the level `BACKWARD`.

use dohle_schemas::{Effort, Strictness};

use crate::{DRAFT_4, DRAFT_2020, faults, parse_with};

#[track_caller]
fn allowed(old: &str, new: &str) {
    assert_eq!(faults(old, new), []);
}

#[track_caller]
fn refused(old: &str, new: &str, kind: &str) {
    let faults = faults(old, new);
    assert!(faults.iter().any(|it| it.kind == kind), "{faults:?}");
}

/// The change is allowed, and its reverse is refused.
#[track_caller]
fn widens(old: &str, new: &str, kind_of_reverse: &str) {
    allowed(old, new);
    refused(new, old, kind_of_reverse);
}

#[test]
fn false_may_become_anything_and_anything_may_become_true() {
    widens("false", "{'type':'string'}", "TYPE_CHANGED");
    widens("{'type':'string'}", "true", "TYPE_CHANGED");
    widens(
        "{'type':['string','null']}",
        "{'title':'all'}",
        "TYPE_CHANGED",
    );
}

#[test]
fn a_type_only_changes_from_integer_to_number_or_between_bytes() {
    widens("{'type':'integer'}", "{'type':'number'}", "TYPE_NARROWED");
    refused("{'type':'integer'}", "{'type':'string'}", "TYPE_CHANGED");
    allowed(
        "{'type':'string','connect.type':'bytes'}",
        "{'type':'number','connect.type':'bytes'}",
    );

    refused(
        "{'type':'string'}",
        "{'type':'number','connect.type':'bytes'}",
        "TYPE_CHANGED",
    );
}

#[test]
fn keywords_imply_their_type() {
    allowed("{'properties':{'a':true}}", "{'type':'object'}");
    refused("{'maxLength':1}", "{'maximum':1}", "TYPE_CHANGED");
}

#[test]
fn annotations_formats_contains_and_property_names_are_not_compared() {
    allowed(
        "{'type':'string'}",
        "{'type':'string','format':'date','title':'Day','default':''}",
    );
    allowed(
        "{'type':'array'}",
        "{'type':'array','contains':{'type':'null'}}",
    );

    allowed(
        "{'type':'object'}",
        "{'type':'object','propertyNames':{'maxLength':1}}",
    );
}

#[test]
fn bounds_are_loosened_or_removed_keyword_by_keyword() {
    for (of_type, keyword, kind) in [
        ("number", "maximum", "MAXIMUM"),
        ("number", "exclusiveMaximum", "EXCLUSIVE_MAXIMUM"),
        ("string", "maxLength", "MAX_LENGTH"),
        ("array", "maxItems", "MAX_ITEMS"),
        ("object", "maxProperties", "MAX_PROPERTIES"),
    ] {
        let with = |keyword: &str, limit| format!("{{'type':'{of_type}','{keyword}':{limit}}}");
        widens(
            &with(keyword, 9),
            &with(keyword, 10),
            &format!("{kind}_DECREASED"),
        );

        widens(
            &with(keyword, 9),
            &with("other", 0),
            &format!("{kind}_ADDED"),
        );

        let keyword = keyword.replace("ax", "in");
        let kind = kind.replace("AX", "IN");
        widens(
            &with(&keyword, 10),
            &with(&keyword, 9),
            &format!("{kind}_INCREASED"),
        );

        widens(
            &with(&keyword, 9),
            &with("other", 0),
            &format!("{kind}_ADDED"),
        );
    }

    refused("{'exclusiveMaximum':1}", "{'maximum':5}", "MAXIMUM_ADDED");
    widens(
        "{'maximum':9007199254740992}",
        "{'maximum':9007199254740993}",
        "MAXIMUM_DECREASED",
    );

    let exclusive = format!("{{{DRAFT_4},'minimum':1,'exclusiveMinimum':true}}");
    widens(&exclusive, "{'minimum':1}", "EXCLUSIVE_MINIMUM_ADDED");
}

#[test]
fn patterns_and_uniqueness_are_only_removed() {
    widens("{'pattern':'a'}", "{'type':'string'}", "PATTERN_ADDED");
    refused("{'pattern':'a'}", "{'pattern':'a|b'}", "PATTERN_CHANGED");
    widens(
        "{'uniqueItems':true}",
        "{'uniqueItems':false}",
        "UNIQUE_ITEMS_ADDED",
    );
}

#[test]
fn a_multiple_is_removed_or_becomes_a_divisor() {
    widens(
        "{'multipleOf':0.3}",
        "{'multipleOf':0.1}",
        "MULTIPLE_OF_EXPANDED",
    );

    widens("{'multipleOf':2}", "{'type':'number'}", "MULTIPLE_OF_ADDED");
    refused(
        "{'multipleOf':2}",
        "{'multipleOf':3}",
        "MULTIPLE_OF_CHANGED",
    );
}

#[test]
fn an_enum_is_extended_and_a_const_stays() {
    widens(
        "{'enum':[1,{'a':1,'b':2}]}",
        "{'enum':[{'b':2,'a':1},1.0,3]}",
        "ENUM_ARRAY_NARROWED",
    );

    widens(
        "{'type':'string','enum':['a']}",
        "{'type':'string','enum':['a','b']}",
        "ENUM_ARRAY_NARROWED",
    );

    widens(
        "{'type':'string','enum':['a']}",
        "{'type':'string'}",
        "PRODUCT_TYPE_EXTENDED",
    );
    refused("{'enum':[1]}", "{'enum':[2]}", "ENUM_ARRAY_CHANGED");
    refused("{'const':1}", "{'const':2}", "ENUM_ARRAY_CHANGED");
}

#[test]
fn not_is_compared_in_reverse() {
    widens(
        "{'not':{'type':'number'}}",
        "{'not':{'type':'integer'}}",
        "NOT_TYPE_EXTENDED",
    );
}

#[test]
fn a_condition_stays_and_its_outcomes_are_compared() {
    let with = |condition, limit| {
        format!("{{'if':{{'type':'{condition}'}},'then':{{'maximum':{limit}}}}}")
    };
    widens(&with("number", 1), &with("number", 2), "MAXIMUM_DECREASED");
    refused(&with("integer", 1), &with("number", 1), "CONDITION_CHANGED");
}

#[test]
fn absent_items_and_additional_keywords_mean_true() {
    widens(
        "{'items':{'type':'integer'}}",
        "{'items':{'type':'number'}}",
        "TYPE_NARROWED",
    );

    widens(
        "{'items':{'type':'integer'}}",
        "{'type':'array'}",
        "ADDITIONAL_ITEMS_NARROWED",
    );

    widens(
        "{'items':[true],'additionalItems':false}",
        "{'items':[true]}",
        "ADDITIONAL_ITEMS_REMOVED",
    );

    widens(
        "{'additionalProperties':false}",
        "{'type':'object'}",
        "ADDITIONAL_PROPERTIES_REMOVED",
    );

    widens(
        "{'additionalProperties':{'type':'null'}}",
        "{'type':'object'}",
        "ADDITIONAL_PROPERTIES_NARROWED",
    );

    let unevaluated = |keyword| format!("{{{DRAFT_2020},'{keyword}':false}}");
    widens(
        &unevaluated("unevaluatedProperties"),
        "{'type':'object'}",
        "ADDITIONAL_PROPERTIES_REMOVED",
    );

    widens(
        &unevaluated("unevaluatedItems"),
        "{'type':'array'}",
        "ADDITIONAL_ITEMS_REMOVED",
    );
}

/// Confluent's #1458 and #2121 ask why an optional property cannot be added.
#[test]
fn a_typed_property_cannot_be_added_to_an_open_object_and_the_refusal_says_why() {
    let old = "{'properties':{'order':{'type':'object'}}}";
    let [fault] = faults(
        old,
        "{'properties':{'order':{'properties':{'a/b':{'type':'string'}}}}}",
    )
    .try_into()
    .unwrap();

    assert_eq!(fault.kind, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL");
    assert_eq!(fault.path, "#/properties/order/properties/a~1b");
    assert!(
        fault.problem.contains("open content model")
            && fault.remedy.contains("\"additionalProperties\": false")
    );

    allowed("{'type':'object'}", "{'properties':{'a':{}}}");
    allowed(
        "{'properties':{'a':{'type':'string'}}}",
        "{'type':'object'}",
    );
}

#[test]
fn the_side_that_lacks_a_property_supplies_a_pattern_or_its_additional_properties() {
    let closed = "{'properties':{'n_a':{'type':'number'}},'additionalProperties':false}";
    widens(
        "{'additionalProperties':false}",
        closed,
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    );

    allowed(
        &format!("{{{DRAFT_2020},'unevaluatedProperties':false}}"),
        closed,
    );

    let declared = "{'properties':{'n_a':{'type':'number'}}}";
    let added = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    allowed("{'additionalProperties':{'type':'integer'}}", declared);
    refused(
        "{'additionalProperties':{'type':'string'}}",
        declared,
        added,
    );

    allowed(
        "{'patternProperties':{'^n_':{'type':'integer'}},'additionalProperties':true}",
        declared,
    );
    refused(
        "{'patternProperties':{'^n_':{'type':'string'}}}",
        declared,
        added,
    );

    allowed("{'patternProperties':{'^s_':{'type':'string'}}}", declared);
    refused(
        "{'patternProperties':{'^(?!x)':{'type':'string'}}}",
        declared,
        added,
    );

    let removed = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    refused(
        closed,
        "{'additionalProperties':{'type':'integer'}}",
        removed,
    );
}

#[test]
fn tuple_positions_are_compared_like_properties() {
    widens(
        "{'items':[true,{'type':'null'}]}",
        "{'items':[true]}",
        "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
    );

    let long = format!("{{{DRAFT_2020},'prefixItems':[true,{{'type':'null'}}],'items':false}}");
    widens(
        "{'items':[true],'additionalItems':false}",
        &long,
        "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    );

    widens(
        "{'items':[{'type':'integer'}]}",
        "{'items':[{'type':'number'}]}",
        "TYPE_NARROWED",
    );
}

#[test]
fn a_newly_required_property_needs_a_default() {
    let optional = "{'properties':{'a':{'type':'string'}}}";
    widens(
        "{'properties':{'a':{'type':'string'}},'required':['a']}",
        optional,
        "REQUIRED_ATTRIBUTE_ADDED",
    );

    allowed(
        optional,
        "{'properties':{'a':{'type':'string','default':''}},'required':['a']}",
    );

    let added = "{'properties':{'a':true},'required':['a']}";
    refused(
        "{'additionalProperties':false}",
        added,
        "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
    );

    refused(
        "{'type':'object'}",
        "{'required':['a']}",
        "REQUIRED_ATTRIBUTE_ADDED",
    );
}

#[test]
fn dependencies_are_removed_shortened_or_compatible() {
    widens(
        "{'dependencies':{'a':['b']}}",
        "{'type':'object'}",
        "DEPENDENCY_ARRAY_ADDED",
    );

    let shortened = format!("{{{DRAFT_2020},'dependentRequired':{{'a':['b']}}}}");
    widens(
        "{'dependencies':{'a':['b','c']}}",
        &shortened,
        "DEPENDENCY_ARRAY_EXTENDED",
    );

    let with = |limit| format!("{{'dependencies':{{'a':{{'maxProperties':{limit}}}}}}}");
    widens(&with(1), &with(2), "MAX_PROPERTIES_DECREASED");
    widens(&with(1), "{'type':'object'}", "DEPENDENCY_SCHEMA_ADDED");
}

const NULL: &str = "{'type':'null'}";
const INTEGER: &str = "{'type':'integer'}";
const NUMBER: &str = "{'type':'number'}";

fn of(combinator: &str, branches: &[&str]) -> String {
    format!("{{'{combinator}Of':[{}]}}", branches.join(","))
}

#[test]
fn a_plain_schema_and_a_combination_need_one_compatible_branch() {
    widens(INTEGER, "{'type':['null','number']}", "SUM_TYPE_NARROWED");
    allowed(INTEGER, &of("one", &[NULL, NUMBER]));
    refused(
        NUMBER,
        &of("any", &[NULL, INTEGER]),
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
    );

    allowed(INTEGER, &of("all", &[NUMBER]));
    widens(
        &of("all", &[INTEGER, "{'maximum':1}"]),
        INTEGER,
        "PRODUCT_TYPE_EXTENDED",
    );
    allowed(&of("one", &[INTEGER]), NUMBER);
}

#[test]
fn a_combinator_changes_to_any_of_or_with_a_single_branch() {
    widens(
        &of("one", &[NULL, INTEGER]),
        &of("any", &[INTEGER, NULL]),
        "COMBINED_TYPE_CHANGED",
    );

    allowed(&of("any", &[INTEGER]), &of("all", &[NUMBER]));
    allowed(&of("all", &[INTEGER]), &of("one", &[NULL, NUMBER]));
    allowed(&of("all", &[INTEGER, NUMBER]), &of("one", &[INTEGER]));
    refused(
        &of("all", &[INTEGER, NUMBER]),
        &of("one", &[INTEGER, NUMBER]),
        "COMBINED_TYPE_CHANGED",
    );
}

#[test]
fn each_branch_of_the_shorter_side_needs_its_own_partner() {
    widens(
        &of("one", &[NULL]),
        &of("one", &[NULL, NUMBER]),
        "SUM_TYPE_NARROWED",
    );

    widens(
        &of("all", &[INTEGER, NUMBER]),
        &of("all", &[NUMBER]),
        "PRODUCT_TYPE_EXTENDED",
    );

    allowed(&of("any", &[NULL, NULL]), &of("any", &[NULL]));
    refused(
        &of("any", &[INTEGER, NUMBER]),
        &of("any", &[NUMBER, NULL]),
        "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
    );

    // The first branch takes the only partner of the second one, and must give it up.
    allowed(
        &of("any", &[INTEGER, NUMBER]),
        &of("any", &[NUMBER, INTEGER]),
    );
}

#[test]
fn a_fault_within_a_branch_names_its_field() {
    let with = |name| {
        of(
            "one",
            &[
                NULL,
                &format!("{{'properties':{{'age':{{'type':'{name}'}}}}}}"),
            ],
        )
    };

    assert_eq!(
        faults(&with("string"), &with("integer"))[0].path,
        "#/oneOf/1/properties/age"
    );
}

#[test]
fn recursive_schemas_are_compared_once() {
    let list =
        |name| format!("{{'properties':{{'next':{{'$ref':'#'}},'value':{{'type':'{name}'}}}}}}");
    allowed(&list("integer"), &list("number"));
    assert_eq!(faults(&list("number"), &list("integer")).len(), 1);
}

#[test]
fn what_a_failed_branch_has_assumed_is_forgotten() {
    let with = |value: &str, second_branch: &str| {
        format!(
            "{{'definitions':{{'a':{{'properties':{{'b':{{'$ref':'#/definitions/b'}},'z':{value}}}}},\
               'b':{{'items':{{'$ref':'#/definitions/a'}}}}}},\
               'properties':{{'first':{{'anyOf':[{{'$ref':'#/definitions/a'}}{second_branch}]}},\
               'second':{{'$ref':'#/definitions/b'}}}}}}"
        )
    };

    let faults = faults(&with(NUMBER, ""), &with(INTEGER, ",{'type':'object'}"));
    assert_eq!(faults[0].path, "#/properties/second/items/properties/z");
}

#[test]
fn a_change_in_a_reference_is_found() {
    let with = |text| {
        parse_with(
            "{'items':{'$ref':'n.json'}}",
            &[("n.json", text)],
            Strictness::New,
        )
        .unwrap()
    };

    let faults = with(INTEGER)
        .incompatibilities(&with(NUMBER), &mut Effort::default())
        .unwrap();
    assert_eq!(
        (faults[0].kind, faults[0].path.as_str()),
        ("TYPE_NARROWED", "#/items")
    );
}
