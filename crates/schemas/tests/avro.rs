//! The rules for Avro, one by one. `avro_judge` compares random schemas with Confluent's classes.

use dohle_schemas::{
    Effort, Incompatibility, Reference, Schema, SchemaError, SchemaType, Strictness, TooComplex,
};

/// The texts here have single quotes in place of double ones.
fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(text: &str, references: &[&str], strictness: Strictness) -> Result<Schema, SchemaError> {
    let named: Vec<_> = references
        .iter()
        .enumerate()
        .map(|(index, it)| (format!("r{index}"), json(it)))
        .collect();
    let references: Vec<_> = named
        .iter()
        .map(|(name, text)| Reference { name, text })
        .collect();
    Schema::parse(SchemaType::Avro, &json(text), &references, strictness)
}

#[track_caller]
fn new(text: &str, references: &[&str]) -> Schema {
    parse(text, references, Strictness::New).expect("the schema is valid")
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

fn fixed(name: &str, size: usize) -> String {
    format!("{{'type':'fixed','name':'{name}','size':{size}}}")
}

fn compare(reader: &Schema, writer: &Schema) -> Result<Vec<Incompatibility>, TooComplex> {
    reader.incompatibilities(writer, &mut Effort::default())
}

#[test]
fn a_change_of_values_is_incompatible_although_avro_resolves_it() {
    let logical = |kind, name| format!("{{'type':'{kind}','logicalType':'{name}'}}");
    let plain = |kind| format!("'{kind}'");
    let decimal = |precision, scale| {
        format!(
            "{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}"
        )
    };
    let millis = || logical("long", "timestamp-millis");

    for (writer, reader, changes) in [
        (decimal(12, 2), decimal(12, 4), true),
        (decimal(12, 2), decimal(14, 2), false),
        (plain("string"), decimal(12, 2), true),
        (decimal(12, 2), plain("bytes"), true),
        (millis(), logical("long", "timestamp-micros"), true),
        (millis(), logical("long", "local-timestamp-millis"), true),
        (logical("int", "date"), millis(), true),
        (plain("long"), millis(), false),
        (millis(), plain("long"), false),
        (plain("long"), plain("double"), true),
        (plain("int"), plain("double"), false),
        (plain("bytes"), plain("string"), true),
        (plain("string"), plain("bytes"), false),
    ] {
        for wrapped in ["TYPE", "['null',TYPE]", "{'type':'array','items':TYPE}"] {
            let schema = |kind: &str| {
                let field = format!("{{'name':'a','type':{}}}", wrapped.replace("TYPE", kind));
                new(&record("R", &field), &[])
            };

            let found = compare(&schema(&reader), &schema(&writer)).unwrap();
            let kinds = Vec::from_iter(found.iter().map(|it| it.kind));
            let expected = Vec::from_iter(changes.then_some(Incompatibility::VALUE_CHANGED));
            assert_eq!(kinds, expected, "from {writer} to {reader} in {wrapped}");
        }
    }
}

#[test]
fn a_union_reads_its_own_values_in_any_order_of_its_branches() {
    let branches = [
        "'int'",
        "{'type':'long','logicalType':'timestamp-millis'}",
        "'float'",
        "'double'",
        "'string'",
        "{'type':'bytes','logicalType':'decimal','precision':4,'scale':2}",
    ];

    for first in branches {
        for second in branches.into_iter().filter(|it| *it != first) {
            let union = new(&format!("[{first},{second}]"), &[]);
            assert_eq!(compare(&union, &union).unwrap(), [], "{first} {second}");
        }
    }
}

/// The kinds and the paths of what Java finds, too.
fn faults(reader: &str, writer: &str) -> Vec<String> {
    let found = compare(&new(reader, &[]), &new(writer, &[])).expect("the schemas are small");
    found
        .iter()
        .filter(|it| it.kind != Incompatibility::VALUE_CHANGED)
        .map(|it| format!("{} {}", it.kind, it.path))
        .collect()
}

/// Redpanda #4970 and #11912.
#[test]
fn the_canonical_text_has_short_primitives_and_names() {
    let text = "{'fields': [{'x': 1.50, 'default': 1, 'type': {'type': 'double'}, 'doc': 'd', 'name': 'a'},
        {'name': 'b', 'type': {'type': 'fixed', 'size': 1, 'name': 'F', 'namespace': 'n'}},
        {'name': 'c', 'type': 'n.F', 'order': 'ascending'}], 'name': 'n.R', 'type': 'record'}";
    let expected = "{'type':'record','name':'R','namespace':'n','fields':[\
        {'name':'a','type':'double','doc':'d','default':1,'x':1.5},\
        {'name':'b','type':{'type':'fixed','name':'F','size':1}},{'name':'c','type':'F'}]}";
    assert_eq!(new(text, &[]).canonical_text(), json(expected));
}

#[test]
fn the_normalised_text_sorts_properties_and_aliases_and_rewrites_defaults() {
    let text = record(
        "R",
        "{'name':'a','type':'double','default':1,'aliases':['z','b'],'y':{'d':1,'c':2},'x':0}",
    );
    let expected = record(
        "R",
        "{'name':'a','type':'double','default':1.0,'aliases':['b','z'],'x':0,'y':{'c':2,'d':1}}",
    );
    assert_eq!(new(&text, &[]).normalized_text(), json(&expected));
}

/// Redpanda #7609.
#[test]
fn a_lookup_ignores_the_order_of_properties_and_where_a_type_is_defined() {
    let with_type = |it: &str| {
        record(
            "R",
            &format!("{{'name':'a','type':{it}}},{{'name':'b','type':'F'}}"),
        )
    };

    let inlined = new(
        &with_type("{'type':'fixed','name':'F','size':1,'x':1,'y':2}"),
        &[],
    );
    let referring = |reference| new(&with_type("'F'"), &[reference]).lookup_text();
    assert_eq!(
        referring("{'y':2,'x':1,'size':1,'name':'F','type':'fixed'}"),
        inlined.lookup_text()
    );
    assert_ne!(
        referring("{'y':2,'x':1,'size':2,'name':'F','type':'fixed'}"),
        inlined.lookup_text()
    );
    assert_ne!(
        referring("{'y':2,'x':1,'size':1,'name':'F','type':'fixed','doc':'d'}"),
        inlined.lookup_text()
    );
}

#[test]
fn no_text_contains_a_reference() {
    let outer = record(
        "Outer",
        &format!("{{'name':'a','type':{}}}", fixed("Inner", 1)),
    );
    let union = format!("[{}]", fixed("Branch", 1));
    let schema = new("['Outer','Inner','Branch']", &[&outer, &union]);
    assert_eq!(schema.canonical_text(), json("['Outer','Inner','Branch']"));
    assert_eq!(schema.normalized_text(), schema.canonical_text());
}

#[test]
fn names_in_the_null_namespace_keep_their_meaning() {
    let text = json(
        "{'type':'record','name':'F','namespace':'n','fields':[{'name':'a','type':'.F'}],'aliases':['.G']}",
    );
    let schema = new(&text, &[&fixed("F", 1)]);
    assert_eq!(
        [schema.canonical_text(), schema.normalized_text()],
        [text.as_str(); 2]
    );
}

#[test]
fn only_a_new_schema_must_keep_all_rules() {
    let cases = [
        (fixed("a-b", 1), "\"a-b\" is no valid name of a type"),
        (
            record("R", "{'name':'1','type':'int'}"),
            "\"1\" is no valid name of a field",
        ),
        (
            record("R", "{'name':'a','type':'int','default':1.0}"),
            "the default 1.0 of the field R.a does not fit",
        ),
        (
            record("R", "{'name':'a','type':['null','int'],'default':''}"),
            "does not fit its type union",
        ),
        (
            record("R", "{'name':'a','type':'R','default':{}}"),
            "does not fit its type R",
        ),
        (
            record("R", "{'name':'a','type':'int'},{'name':'a','type':'int'}"),
            "the record R has two fields a",
        ),
        (
            "{'type':'enum','name':'E','symbols':['A'],'default':'B'}".to_owned(),
            "none of its symbols",
        ),
        (
            "{'type':{'type':'int'}}".to_owned(),
            "remove the outer object",
        ),
        ("['int','int']".to_owned(), "a union has two branches int"),
        (
            format!("[{},{}]", fixed("F", 1), fixed("F", 2)),
            "the type F has two different definitions",
        ),
    ];

    for (text, problem) in cases {
        let error = parse(&text, &[], Strictness::New).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
        assert!(parse(&text, &[], Strictness::Stored).is_ok(), "{text}");
    }

    let error = parse("'int'", &["'Missing'"], Strictness::New)
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("in the reference r0: the type Missing is not defined"),
        "{error}"
    );
}

#[test]
fn a_type_is_printed_once_at_its_first_use() {
    let address = "{'type':'record','name':'A','fields':[{'name':'next','type':['null','A']}]}";
    let bill = |payer: &str, receiver: &str| {
        let fields = format!(
            "{{'name':'a','type':{payer},'default':{{'next':null}}}},{{'name':'b','type':{receiver}}}"
        );
        record("R", &fields)
    };

    let with_doc = address.replace("'fields'", "'doc':'Again','fields'");
    for text in [
        bill("'A'", address),
        bill(address, address),
        bill(address, &with_doc),
    ] {
        assert_eq!(
            new(&text, &[]).canonical_text(),
            json(&bill(address, "'A'")),
            "{text}"
        );
    }

    let other = address.replace("['null','A']", "['null','A','int']");
    assert!(parse(&bill(address, &other), &[], Strictness::New).is_err());
}

#[test]
fn references_may_spell_out_the_same_type() {
    let events =
        ["P", "Q"].map(|name| record(name, &format!("{{'name':'a','type':{}}}", fixed("F", 1))));
    let union = new("['P','Q']", &[&events[0], &events[1]]);
    assert_eq!(union.canonical_text(), json("['P','Q']"));
}

#[test]
fn a_chain_of_names_before_their_definitions_has_a_limit() {
    let link = |number: usize| {
        record(
            &format!("R{number}"),
            &format!("{{'name':'a','type':'R{}'}}", number + 1),
        )
    };
    let links: Vec<_> = (0..5000).map(link).collect();
    let text = format!("[{},{}]", links.join(","), fixed("R5000", 1));
    assert!(matches!(
        parse(&text, &[], Strictness::New),
        Err(SchemaError::TooLarge { .. })
    ));
}

#[test]
fn a_default_may_fit_any_branch_or_be_no_number() {
    let fields = |zero| {
        format!(
            "{{'name':'a','type':['null','float'],'default':{zero}}},{{'name':'b','type':'double','default':'NaN'}}"
        )
    };
    assert_eq!(
        new(&record("R", &fields("0")), &[]).normalized_text(),
        json(&record("R", &fields("0.0")))
    );
}

#[test]
fn a_number_beyond_its_range_stays_a_number() {
    let text = json(&record(
        "R",
        "{'name':'a','type':'float','default':1.0E39,'x':1e999}",
    ));
    assert_eq!(new(&text, &[]).normalized_text(), text);
}

#[test]
fn namespaces_and_the_scale_of_a_decimal_are_ignored() {
    let price = |name, scale| {
        record(
            name,
            &format!(
                "{{'name':'a','type':{{'type':'bytes','logicalType':'decimal','precision':9,'scale':{scale}}}}}"
            ),
        )
    };

    assert_eq!(faults(&price("old.R", 2), &price("new.R", 3)), [""; 0]);
}

#[test]
fn each_fault_has_its_kind_and_its_path() {
    let symbols = |list| format!("{{'type':'enum','name':'E','symbols':[{list}]}}");
    assert_eq!(faults("'int'", "'long'"), ["TYPE_MISMATCH int"]);
    assert_eq!(
        faults(&fixed("F", 1), &fixed("G", 2)),
        ["FIXED_SIZE_MISMATCH F", "NAME_MISMATCH F"]
    );
    assert_eq!(
        faults(&symbols("'A'"), &symbols("'A','B'")),
        ["MISSING_ENUM_SYMBOLS E"]
    );
    assert_eq!(
        faults("['null','long']", "['int','string']"),
        ["MISSING_UNION_BRANCH union"]
    );

    let order = |fields| {
        let items = format!(
            "{{'type':'array','items':['null',{}]}}",
            record("Item", fields)
        );
        record("shop.Order", &format!("{{'name':'items','type':{items}}}"))
    };

    assert_eq!(
        faults(&order("{'name':'price','type':'int'}"), &order("")),
        [
            "READER_FIELD_MISSING_DEFAULT_VALUE Order.items[].price",
            "MISSING_UNION_BRANCH Order.items[]"
        ]
    );
}

#[test]
fn a_field_must_match_only_one_of_the_writer() {
    let writer = record("R", "{'name':'a','type':'int'},{'name':'b','type':'int'}");
    let reader = |alias| {
        record(
            "R",
            &format!("{{'name':'a','type':'int','aliases':['{alias}']}}"),
        )
    };

    assert_eq!(faults(&reader("b"), &writer), ["AMBIGUOUS_FIELD_ALIAS R.a"]);
    assert_eq!(faults(&reader("a"), &writer), [""; 0]);
}

#[test]
fn a_fault_that_one_union_avoids_is_reported_where_it_matters() {
    let reader = format!(
        "{{'name':'a','type':[{},{}]}},{{'name':'b','type':'x.F'}}",
        fixed("x.F", 1),
        fixed("y.F", 2)
    );

    let writer = format!(
        "{{'name':'a','type':{}}},{{'name':'b','type':'F'}}",
        fixed("F", 2)
    );
    assert_eq!(
        faults(&record("R", &reader), &record("R", &writer)),
        ["FIXED_SIZE_MISMATCH R.b"]
    );
}

#[test]
fn long_unions_take_linear_effort_and_few_faults_are_listed() {
    let union = |size| {
        format!(
            "[{}]",
            Vec::from_iter((0..5000).map(|it| fixed(&format!("F{it}"), size))).join(",")
        )
    };

    assert_eq!(faults(&union(1), &union(1)), [""; 0]);
    assert_eq!(faults(&union(1), &union(2)).len(), 20);
}

#[test]
fn a_long_chain_of_types_needs_no_deep_stack() {
    let link = |index: usize| {
        record(
            &format!("R{}", index + 1),
            &format!("{{'name':'a','type':'R{index}'}}"),
        )
    };

    let chain = format!(
        "[{},{}]",
        record("R0", ""),
        Vec::from_iter((0..10_000).map(link)).join(",")
    );
    let schema = new("'R10000'", &[&chain]);
    assert_eq!(schema.lookup_text().lines().count(), 10_002);
    assert_eq!(compare(&schema, &schema), Err(TooComplex));
}

#[test]
fn the_deepest_nesting_fits_into_the_stack() {
    let arrays = format!(
        "{}'int'{}",
        "{'type':'array','items':".repeat(195),
        "}".repeat(195)
    );

    let default = format!("{}1{}", "[".repeat(195), "]".repeat(195));
    let schema = new(
        &record(
            "R",
            &format!("{{'name':'a','type':{arrays},'default':{default}}}"),
        ),
        &[],
    );

    assert_eq!(schema.normalized_text(), schema.canonical_text());
    assert_eq!(compare(&schema, &schema), Ok(Vec::new()));
}

#[test]
fn costly_schemas_are_refused() {
    let is_too_large = |text: &str| {
        matches!(
            parse(text, &[], Strictness::New),
            Err(SchemaError::TooLarge { .. })
        )
    };

    assert!(is_too_large(&fixed(&"n".repeat(513), 1)));
    assert!(is_too_large(&format!("[{}'int']", "'int',".repeat(50_000))));

    // Each level of this default fits two records, until the innermost value fits none.
    let inner = record("B", "{'name':'a','type':['A','B']}");
    let outer = record("A", &format!("{{'name':'a','type':['A',{inner}]}}"));
    let default = format!("{}1{}", "{'a':".repeat(60), "}".repeat(60));
    assert!(is_too_large(&record(
        "R",
        &format!("{{'name':'a','type':{outer},'default':{default}}}")
    )));
}
