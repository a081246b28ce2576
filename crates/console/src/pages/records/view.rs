//! The address of a view of records, and the form that sets it.

use dohle_record_formats::Format;
use maud::{Markup, Render, html};

use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::schemas;
use crate::records::{
    Anchor, Cursor, Direction, Filter, FilterKind, FilterScope, Selection, Selector, Visibility,
    parse_time,
};
use crate::ui::{self, Emphasis, Field, Form};

/// A field with fixed values: each with its name in an address, and its label. The first one is the default.
struct Choice<T: 'static> {
    name: &'static str,
    label: &'static str,
    options: &'static [(T, &'static str, &'static str)],
}

const ORDER: Choice<Direction> = Choice {
    name: "order",
    label: "Order",
    options: &[
        (Direction::NewestFirst, "newest", "Newest first"),
        (Direction::OldestFirst, "oldest", "Oldest first"),
    ],
};
const KIND: Choice<FilterKind> = Choice {
    name: "match",
    label: "As",
    options: &[
        (FilterKind::Contains, "text", "Text"),
        (FilterKind::Regex, "regex", "Regular expression"),
        (FilterKind::Field, "field", "JSON field: a.b > 5"),
    ],
};
const SCOPE: Choice<FilterScope> = Choice {
    name: "in",
    label: "In",
    options: &[
        (FilterScope::All, "all", "Whole record"),
        (FilterScope::Key, "key", "Key"),
        (FilterScope::Value, "value", "Value"),
        (FilterScope::Headers, "headers", "Headers"),
    ],
};
const VISIBILITY: Choice<Visibility> = Choice {
    name: "isolation",
    label: "Transactions",
    options: &[
        (
            Visibility::Uncommitted,
            "read_uncommitted",
            "All records (read_uncommitted)",
        ),
        (
            Visibility::Committed,
            "read_committed",
            "Only committed records (read_committed)",
        ),
        (
            Visibility::Markers,
            "markers",
            "All records, and the markers",
        ),
    ],
};
const FORMAT_FIELDS: [(&str, &str); 2] = [
    ("key-format", "Key format"),
    ("value-format", "Value format"),
];
/// The fields that describe a view. The cursor is a place within it.
const FIELDS: [&str; 11] = [
    "q",
    "match",
    "in",
    "partition",
    "order",
    "offset",
    "time",
    "isolation",
    "key-format",
    "value-format",
    "live",
];

impl<T: Copy> Choice<T> {
    fn parse(&self, query: &Parameters) -> Result<Option<T>, PageError> {
        let Some(text) = query.text(self.name) else {
            return Ok(None);
        };

        let found = self
            .options
            .iter()
            .find(|option| option.1 == text)
            .map(|option| Some(option.0));

        found.ok_or_else(|| {
            unknown_value(self.name, text, self.options.iter().map(|option| option.1))
        })
    }

    fn field(&self, query: &Parameters) -> Field {
        let options = self.options.iter().map(|(_, name, label)| (name, label));
        Field::select(self.name, self.label, options)
            .value(query.text(self.name).unwrap_or_default())
    }
}

pub(super) fn unknown_value<'a>(
    field: &str,
    value: &str,
    known: impl Iterator<Item = &'a str>,
) -> PageError {
    let known = known
        .filter(|name| !name.is_empty())
        .collect::<Vec<_>>()
        .join(", ");

    PageError::invalid(format!(
        "The value \"{value}\" of the field \"{field}\" is not one of these: {known}."
    ))
}

/// What an address says about the records to show.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) selection: Selection,
    pub(super) cursor: Option<Cursor>,
    /// Whether other pages come before this one. A stream has a cursor on the first page, too.
    pub(super) is_later_page: bool,
    pub(super) is_live: bool,
    /// The address of the topic's records, without a query.
    pub(super) path: Url,
    fields: Vec<(&'static str, String)>,
}

impl View {
    /// # Errors
    /// If a field is invalid, or contradicts another.
    pub(super) fn parse(request: &Request) -> Result<Self, PageError> {
        let topic = request.name("topic");
        let query = request.query();
        let selection = parse_selection(topic, query)?;
        let cursor = query.text("cursor").map(|text| {
            let message =
                "The position in this address is damaged, or was cut. Press “Show” to start from the beginning.";
            Cursor::parse(text).ok_or_else(|| PageError::invalid(message))
        });

        let is_live = is_live(query);
        if is_live && (selection.anchor.is_some() || selection.direction == Direction::OldestFirst)
        {
            return Err(PageError::invalid(
                "The live view shows the newest records first, and takes no offset or time.",
            ));
        }

        let fields = FIELDS
            .into_iter()
            .filter_map(|name| Some((name, query.get(name)?.to_owned())));
        Ok(Self {
            selection,
            cursor: cursor.transpose()?,
            is_later_page: query.has("cursor") && !query.has("first"),
            is_live,
            path: request.url(&["topics", topic, "records"]),
            fields: fields.filter(|(_, value)| !value.is_empty()).collect(),
        })
    }

    pub(super) fn selector(&self, request: &Request) -> Selector {
        Selector::new(self.selection.clone(), schemas::client(request))
            .within(request.reading_budget())
    }

    /// The address of the view's first page. The search, the tail and the export are one segment below it.
    pub(super) fn url(&self) -> Url {
        self.fields
            .iter()
            .fold(self.path.clone(), |url, (name, value)| {
                url.with(name, value)
            })
    }

    /// The address of all records, in the view's formats.
    pub(super) fn formats_url(&self) -> Url {
        let formats = self
            .fields
            .iter()
            .filter(|(name, _)| FORMAT_FIELDS.iter().any(|field| field.0 == *name));

        formats.fold(self.path.clone(), |url, (name, value)| {
            url.with(name, value)
        })
    }

    /// Whether the view may leave out records of the topic.
    pub(super) fn is_narrowed(&self) -> bool {
        let Selection {
            partition,
            anchor,
            visibility,
            filter,
            ..
        } = &self.selection;

        partition.is_some()
            || anchor.is_some()
            || filter.is_some()
            || *visibility == Visibility::Committed
            || self.cursor.is_some()
    }
}

fn is_live(query: &Parameters) -> bool {
    query.text("live").is_some_and(|value| value != "false")
}

fn parse_selection(topic: &str, query: &Parameters) -> Result<Selection, PageError> {
    let anchor = match (query.number::<i64>("offset")?, query.text("time")) {
        (Some(_), Some(_)) => return Err(PageError::invalid("Start from an offset or from a time, not from both.")),
        (Some(..0), None) => return Err(PageError::invalid("An offset cannot be negative.")),
        (Some(offset), None) => Some(Anchor::Offset(offset)),
        (None, Some(text)) => Some(Anchor::Time(parse_time(text).ok_or_else(|| {
            PageError::invalid(format!(
                "“{text}” is not a time with one meaning. Write 2026-03-01 12:00:05 for UTC, 2026-03-01 13:00+01:00 for another zone, or \
                 the 13 digits of the milliseconds since 1970."
            ))
        })?)),
        (None, None) => None,
    };

    let kind = KIND.parse(query)?.unwrap_or_default();
    let scope = SCOPE.parse(query)?.unwrap_or_default();

    // A copied text often has blanks around it. In a regular expression, they may be meant.
    let search = if kind == FilterKind::Regex {
        query.get("q").filter(|it| !it.is_empty())
    } else {
        query.text("q")
    };

    let [key_format, value_format] = FORMAT_FIELDS.map(|(name, _)| {
        let known = || Format::ALL.into_iter().map(Format::name);
        query
            .text(name)
            .map(|text| Format::named(text).ok_or_else(|| unknown_value(name, text, known())))
            .transpose()
    });

    Ok(Selection {
        topic: topic.to_owned(),
        partition: query.number("partition")?,
        direction: ORDER.parse(query)?.unwrap_or(if anchor.is_some() {
            Direction::OldestFirst
        } else {
            Direction::NewestFirst
        }),
        anchor,
        visibility: VISIBILITY.parse(query)?.unwrap_or_default(),
        filter: search
            .map(|text| Filter::parse(kind, scope, text))
            .transpose()
            .map_err(|error| PageError::invalid(error.to_string()))?,
        key_format: key_format?,
        value_format: value_format?,
    })
}

/// The fields that override the detected formats.
pub(super) fn format_fields(query: &Parameters) -> Markup {
    html! {
        @for (name, label) in FORMAT_FIELDS {
            @let options = [("", "Detect")].into_iter().chain(Format::ALL.map(|it| (it.name(), it.label())));
            (Field::select(name, label, options).value(query.text(name).unwrap_or_default()))
        }
    }
}

/// The form, with the fields as they were sent.
pub(super) fn form(request: &Request, error: Option<&str>) -> Markup {
    let query = request.query();
    let typed = |name: &str| query.get(name).unwrap_or_default();
    let has_anchor = query.text("offset").is_some() || query.text("time").is_some();
    let order = query
        .text("order")
        .unwrap_or(if has_anchor { "oldest" } else { "newest" });

    // Overrides are named in the summary, because their fields are out of sight.
    let overrides =
        [VISIBILITY.name, FORMAT_FIELDS[0].0, FORMAT_FIELDS[1].0].map(|name| query.text(name));
    let overrides: Vec<&str> = overrides
        .into_iter()
        .flatten()
        .filter(|it| *it != VISIBILITY.options[0].1)
        .collect();
    let summary = html! { "Formats and transactions" @if !overrides.is_empty() { ": " strong { (overrides.join(", ")) } } };
    let fields = html! {
        (Field::text("q", "Search").value(typed("q")))
        (KIND.field(query))
        (SCOPE.field(query))
        (Field::integer("partition", "Partition").value(typed("partition")).placeholder("all"))
        @if is_live(query) {
            (ui::hidden("live", true))
        } @else {
            (ORDER.field(query).value(order))
            (Field::integer("offset", "From offset").value(typed("offset")))
            (Field::text("time", "From time (UTC)").value(typed("time")).placeholder("YYYY-MM-DD hh:mm"))
        }
        (ui::disclosure(summary, ui::field_row(html! { (format_fields(query)) (VISIBILITY.field(query)) })))
    };

    let action = request.url(&["topics", request.name("topic"), "records"]);
    Form::get(action, fields)
        .in_line()
        .error(error)
        .submit(Emphasis::Plain, "Show")
        .render()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(query: &str) -> Result<Selection, String> {
        parse_selection("t", &Parameters::parse(query.as_bytes()).unwrap())
            .map_err(|error| error.message)
    }

    #[test]
    fn link_to_an_offset_reads_on_from_there_unless_it_names_the_order() {
        let linked = selection("partition=3&offset=9007199254740993").unwrap();
        assert_eq!(
            (linked.direction, linked.anchor),
            (
                Direction::OldestFirst,
                Some(Anchor::Offset(9_007_199_254_740_993))
            )
        );
        assert_eq!(
            selection("offset=5&order=newest").unwrap().direction,
            Direction::NewestFirst
        );
        assert_eq!(
            selection("q=&offset=&time=").unwrap().direction,
            Direction::NewestFirst
        );
    }

    #[test]
    fn invalid_field_is_named() {
        for (query, expected) in [
            ("offset=1&time=2026-03-01", "not from both"),
            ("offset=-1", "negative"),
            ("time=noon", "“noon” is not a time"),
            ("order=random", "newest, oldest"),
            ("value-format=xml", "\"value-format\""),
            ("match=regex&q=(", "regular expression"),
        ] {
            assert!(selection(query).unwrap_err().contains(expected), "{query}");
        }
    }
}
