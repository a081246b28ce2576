//! The values that are proposed for a schema.

use dohle_schemas::Schema;

use crate::schema;

#[test]
fn a_sample_keeps_the_rules_of_its_schema() {
    let unique =
        |items: &str| format!("{{'type':'array','minItems':2,'uniqueItems':true,'items':{items}}}");
    let plain = [
        "{'type':'object','required':['x']}",
        "{'required':['x'],'additionalProperties':{'type':'string'}}",
        "{'required':['x'],'allOf':[{'properties':{'x':{'type':'string'}}}]}",
        "{'type':'array','maxItems':0,'items':{'type':'string'}}",
        "{'type':'array','maxItems':1,'items':[true,true]}",
        "{'type':'array','minItems':3,'uniqueItems':true}",
        "{'type':'integer','minimum':1,'multipleOf':5}",
        "{'type':'integer','minimum':1.5}",
        "{'type':'integer','maximum':-1,'multipleOf':7}",
        "{'type':'number','minimum':0.25,'multipleOf':0.1}",
        "{'type':'number','exclusiveMinimum':0,'exclusiveMaximum':1}",
        "{'type':['integer','string'],'minLength':3}",
    ];
    let items = [
        "{'type':'string'}",
        "{'type':'string','minLength':2,'maxLength':2}",
        "{'type':'boolean'}",
        "{'type':'integer','maximum':0,'multipleOf':5}",
        "{'enum':['a','b']}",
        "{'anyOf':[{'type':'null'},{'type':'string'}]}",
        "{'properties':{'a':{'type':'number'}}}",
    ];

    for text in plain.map(String::from).into_iter().chain(items.map(unique)) {
        let Schema::Json(parsed) = schema(&text) else {
            panic!("the schema has another type")
        };

        let sample = parsed.sample();
        assert_eq!(parsed.validate(&sample), Ok(()), "{text}: {sample}");
    }
}
