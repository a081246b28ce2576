use std::process::Command;
use std::time::Duration;

use maud::{Markup, Render, html};

use super::*;
use crate::http::Url;

fn text(markup: impl Render) -> String {
    markup.render().into_string()
}

#[test]
fn integers_are_never_rounded() {
    assert_eq!(text(number(i64::MAX)), "9,223,372,036,854,775,807");
    assert_eq!(text(number(-123_456)), "-123,456");
    assert_eq!(text(number(999)), "999");

    let document = r#"{"id": 9007199254740993, "a\"<": ["\\", -1.5e+3, null], "cut": "ä"#;
    let coloured = text(json(document));
    let without_tags: String = coloured
        .split('<')
        .filter_map(|part| Some(part.split_once('>')?.1))
        .collect();
    assert_eq!(without_tags, text(document));
    assert!(
        coloured.contains(r#"<span class="literal">9007199254740993</span>"#),
        "{coloured}"
    );
    assert!(
        coloured.contains(r#"<span class="key">&quot;a\&quot;&lt;&quot;</span>"#),
        "{coloured}"
    );
}

#[test]
fn amounts_have_at_most_three_digits() {
    let sizes =
        [0, 999, 1000, 1250, 9960, 999_499, 999_500, u64::MAX].map(|size| text(bytes(size)));
    assert_eq!(
        sizes,
        [
            "0 B", "999 B", "1.0 KB", "1.2 KB", "10 KB", "999 KB", "1.0 MB", "18 EB"
        ]
    );
    assert_eq!(text(bytes(-1)), text(absent()));
    assert_eq!(
        [0.0, 0.01, 0.3, 12_000.0].map(|it| text(rate(it))),
        ["0/s", "&lt;0.1/s", "0.3/s", "12k/s"]
    );

    let lengths = [0, 250, 59_999, 60_000, 185_000, 3_660_000, 604_800_000]
        .map(|ms| text(duration(Duration::from_millis(ms))));
    assert_eq!(
        lengths,
        [
            "0 s",
            "250 ms",
            "59 s",
            "1 min",
            "3 min 5 s",
            "1 h 1 min",
            "7 d"
        ]
    );
}

#[test]
fn time_beyond_the_calendar_is_shown_as_its_number() {
    assert!(text(precise_time(1_700_000_000_123)).contains(">2023-11-14 22:13:20.123<"));
    assert!(text(precise_time(i64::MAX)).contains(">9223372036854775807<"));
}

#[test]
fn shell_passes_every_word_on_unchanged() {
    let words = [
        "plain",
        "",
        "a b",
        "it's",
        "$HOME `x` !!",
        "*",
        "~",
        "=ls",
        "{a,b}",
        "a\nb\\'",
        "\u{1b}[2J1",
        "ä\u{202e}",
    ];

    let line = shell_words(words);
    assert!(
        line.starts_with("plain '' 'a b' ") && !line.contains(['\n', '\u{1b}', '\u{202e}']),
        "{line}"
    );

    let output = Command::new("bash")
        .args(["-c", &format!(r"printf '%s\0' {line}")])
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8(output.stdout)
            .unwrap()
            .split_terminator('\0')
            .collect::<Vec<_>>(),
        words
    );
}

/// The rows and the markup of a table of the numbers below 120.
fn numbers(query: &[(&str, &str)]) -> (Vec<u32>, String) {
    let url = query
        .iter()
        .fold(Url::root("/kafka").join("numbers"), |url, (name, value)| {
            url.with(name, value)
        });
    let listing = Listing::new(&url, "value");
    let mut items: Vec<u32> = (0..120)
        .filter(|item| listing.matches(&format!("N{item}")))
        .collect();
    listing.sort(&mut items, Ord::cmp);

    let visible = listing.visible(&items);
    let rows = visible
        .iter()
        .map(|item| -> [Markup; 1] { [html! { (item) }] });
    let table = Table::new("Numbers", [Column::number("Value").sortable("value")]).rows(rows);

    (
        visible.to_vec(),
        text(table.listing(&listing, items.len()).searchable()),
    )
}

#[test]
fn equal_items_keep_their_order_in_both_directions() {
    let sorted = |order| {
        let url = Url::root("").with("sort", order);
        let mut items = ["c1", "a1", "d1", "b1", "a2", "c2", "b2"];
        Listing::new(&url, "name").sort(&mut items, |left, right| left[..1].cmp(&right[..1]));
        items
    };

    assert_eq!(sorted("name"), ["a1", "a2", "b1", "b2", "c1", "c2", "d1"]);
    assert_eq!(sorted("-name"), ["d1", "c1", "c2", "b1", "b2", "a1", "a2"]);
}

#[test]
fn table_searches_sorts_and_pages_and_its_links_keep_the_other_parameters() {
    let (rows, markup) = numbers(&[("view", "a b"), ("sort", "-value"), ("page", "2")]);
    assert_eq!(rows, (20..70).rev().collect::<Vec<_>>());
    assert!(
        markup.contains("51–100 of 120") && markup.contains(r#"aria-sort="descending""#),
        "{markup}"
    );
    assert!(
        markup.contains(r#"href="/kafka/numbers?view=a%20b&amp;sort=-value&amp;page=3">Next"#),
        "{markup}"
    );
    assert!(
        markup.contains(r#"href="/kafka/numbers?view=a%20b&amp;sort=value">Value"#),
        "{markup}"
    );
    assert_eq!(
        numbers(&[("q", " n11 "), ("page", "9")]).0,
        [11, 110, 111, 112, 113, 114, 115, 116, 117, 118, 119]
    );
}

#[test]
fn table_names_a_parameter_that_it_cannot_use() {
    let (rows, markup) = numbers(&[("sort", "<b>"), ("page", "0")]);
    assert_eq!(rows[0], 0);
    assert!(
        markup.contains("sorted by “&lt;b&gt;”")
            && markup.contains("“0” is not the number of a page"),
        "{markup}"
    );
    assert!(numbers(&[("q", "x")]).1.contains("No numbers match “x”"));
}

#[test]
fn form_never_sends_a_password_back() {
    assert!(!text(Field::password("password", "Password").value("secret")).contains("secret"));
}

#[test]
fn chart_leaves_a_gap_where_nothing_was_measured() {
    let series = vec![Series {
        label: "Lag".to_owned(),
        points: vec![(0, 0.0), (36_000, 300.0), (3_600_000, 150.0)],
    }];
    let markup = text(Chart {
        title: "Lag",
        remark: "",
        unit: Unit::Seconds,
        series,
        now_ms: 3_600_000,
    });

    assert!(
        markup.contains(r#"d="M 0.0,200.0 10.0,100.0h0M 1000.0,150.0h0""#),
        "{markup}"
    );
    assert!(
        markup.contains("<span>10 min</span><span>5 min</span><span>0 s</span>"),
        "{markup}"
    );
}
