//! Values from their JSON to their bytes, and back.

use dohle_schemas::json::Json;
use dohle_schemas::{SchemaType, Strictness};

use super::{Schema, encode, write};
use crate::output::Output;

/// The texts here have single quotes in place of double ones.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn schema(text: &str) -> Schema {
    match dohle_schemas::Schema::parse(SchemaType::Avro, &quoted(text), &[], Strictness::Stored)
        .unwrap()
    {
        dohle_schemas::Schema::Avro(model) => Schema::new(model),
        other => panic!("{other:?}"),
    }
}

fn record(fields: &str) -> Schema {
    schema(&format!(
        "{{'type':'record','name':'R','fields':[{fields}]}}"
    ))
}

fn encoded(schema: &Schema, text: &str) -> Result<Vec<u8>, String> {
    encode(schema, &Json::parse(&quoted(text)).unwrap()).map_err(|error| error.to_string())
}

fn decoded(schema: &Schema, bytes: &[u8]) -> String {
    let mut output = Output::new(usize::MAX);
    write(schema, bytes, &mut output).unwrap();
    output.into_text()
}

#[test]
fn what_is_shown_can_be_sent_again() {
    let cases: [(&str, &[&str]); 9] = [
        ("'bytes'", &["''", "'/wA='"]),
        (
            "'float'",
            &["0.1", "-0.0", "3.4028235E38", "'NaN'", "'-Infinity'"],
        ),
        (
            "['null',{'type':'map','values':'int'}]",
            &["null", "{}", "{'map':1,'a':-2147483648}"],
        ),
        (
            "['int',{'type':'enum','name':'n.E','symbols':['A','B']},'null']",
            &["null", "{'int':1}", "{'n.E':'B'}"],
        ),
        (
            "{'type':'array','items':['bytes','boolean']}",
            &["[]", "[{'bytes':'AA=='},{'boolean':true}]"],
        ),
        (
            "{'type':'fixed','name':'F','size':16,'logicalType':'uuid'}",
            &["'f81d4fae-7dec-41d0-a765-00a0c91e6bf6'"],
        ),
        ("{'type':'bytes','logicalType':'uuid'}", &["'AA=='"]),
        (
            "{'type':'fixed','name':'F','size':3,'logicalType':'decimal','scale':2}",
            &["0.00", "-0.01", "83886.07"],
        ),
        (
            "{'type':'bytes','logicalType':'decimal','scale':-3}",
            &["7E3", "-128E3"],
        ),
    ];

    for (text, values) in cases {
        let schema = schema(text);
        for value in values {
            assert_eq!(
                decoded(&schema, &encoded(&schema, value).unwrap()),
                quoted(value)
            );
        }
    }
}

/// Integers of every size and of both signs.
fn integers() -> impl Iterator<Item = i64> {
    let scattered = (0..2000_i64).map(|it| it.wrapping_mul(0x1e37_79b9_7f4a_7c15) >> (it % 64));
    scattered.chain([i64::MIN, i64::MAX, -129, -128, 127, 128])
}

#[test]
fn any_date_or_time_keeps_its_bytes() {
    let plain = schema("'long'");
    for name in [
        "date",
        "time-micros",
        "timestamp-millis",
        "timestamp-nanos",
        "local-timestamp-micros",
    ] {
        let schema = schema(&format!("{{'type':'long','logicalType':'{name}'}}"));
        for value in integers() {
            let bytes = encoded(&plain, &value.to_string()).unwrap();
            assert_eq!(
                encoded(&schema, &decoded(&schema, &bytes)),
                Ok(bytes),
                "{name} {value}"
            );
        }
    }

    let timestamp = schema("{'type':'long','logicalType':'timestamp-millis'}");
    assert_eq!(
        encoded(&timestamp, "'1970-01-01T01:00:00.001+01:00'"),
        Ok(vec![2])
    );
}

#[test]
fn any_decimal_keeps_its_bytes() {
    let schema = schema("{'type':'fixed','name':'F','size':8,'logicalType':'decimal','scale':4}");
    for bytes in integers().map(i64::to_be_bytes) {
        assert_eq!(encoded(&schema, &decoded(&schema, &bytes)).unwrap(), bytes);
    }

    assert_eq!(
        encoded(&schema, "1.500000e-2").unwrap(),
        150_i64.to_be_bytes()
    );
}

#[test]
fn defaults_are_filled_in() {
    let schema = record(
        r"{'name':'a','type':'bytes','default':'\u00ff'}, {'name':'b','type':['null','int','string'],'default':'x'},
        {'name':'c','type':{'type':'int','logicalType':'date'},'default':1},
        {'name':'d','type':'float','default':'NaN'},
        {'name':'e','default':[{'g':{'k':2}}],'type':{'type':'array','items':{'type':'record','name':'I','fields':[
            {'name':'f','type':{'type':'enum','name':'E','symbols':['A','B']},'default':'B'},
            {'name':'g','type':{'type':'map','values':'double'}}]}}}",
    );

    let expected =
        "{'a':'/w==','b':{'string':'x'},'c':'1970-01-02','d':'NaN','e':[{'f':'B','g':{'k':2.0}}]}";
    assert_eq!(
        decoded(&schema, &encoded(&schema, "{}").unwrap()),
        quoted(expected)
    );
}

#[test]
fn an_error_names_the_field() {
    let schema = record(
        "{'name':'n','type':'int'}, {'name':'all','type':{'type':'array','items':'R'},'default':[]},
        {'name':'u','type':['null','int','string'],'default':null},
        {'name':'e','type':{'type':'enum','name':'E','symbols':['A','B']},'default':'A'},
        {'name':'f','type':{'type':'fixed','name':'F','size':1},'default':'x'},
        {'name':'d','type':{'type':'bytes','logicalType':'decimal','precision':3,'scale':1},'default':''},
        {'name':'t','type':{'type':'int','logicalType':'time-millis'},'default':0}",
    );

    let cases = [
        ("[]", "expected an object"),
        (
            "{'n':1,'all':[{'n':1},{}]}",
            "all[1].n: the field is missing, and has no valid default",
        ),
        ("{'n':1,'m':1}", "m: the schema has no such field"),
        (
            "{'n':2147483648}",
            "n: expected an integer from -2147483648 to 2147483647",
        ),
        (
            "{'n':1,'u':1}",
            "u: expected an object with one member, which is named after one of the union's branches",
        ),
        ("{'n':1,'u':{'string':1}}", "u.string: expected a string"),
        ("{'n':1,'e':'C'}", "e: expected one of the symbols A, B"),
        ("{'n':1,'f':''}", "f: expected 1 bytes, not 0"),
        (
            "{'n':1,'d':0.25}",
            "d: expected a number with at most 1 decimal places",
        ),
        (
            "{'n':1,'d':1e999999999999}",
            "d: expected a number with at most 3 digits",
        ),
        (
            "{'n':1,'t':'09:30:00.0001'}",
            "t: expected a time such as \"09:30:00\", with at most 3 decimal places",
        ),
    ];

    for (value, problem) in cases {
        let error = encoded(&schema, value).unwrap_err();
        assert!(error.starts_with(problem), "{error}");
    }
}

#[test]
fn defaults_within_defaults_cannot_become_endless_bytes() {
    let innermost = format!(
        "{{'name':'a','type':'string','default':'{}'}}",
        "x".repeat(10_000)
    );
    let doubled = |inner: String, level| {
        format!(
            "{{'name':'a','default':{{}},'type':{{'type':'record','name':'R{level}','fields':[{inner}]}}}},
            {{'name':'b','default':{{}},'type':'R{level}'}}"
        )
    };

    let schema = record(&(0..50).fold(innermost, doubled));
    assert!(
        encoded(&schema, "{}")
            .unwrap_err()
            .ends_with("the value is too large")
    );
}
