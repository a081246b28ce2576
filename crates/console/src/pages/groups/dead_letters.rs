//! The dead letters of a share group with their records, and sending those records again.

use std::collections::BTreeSet;

use bytes::Bytes;
use dohle_client::Admin;
use dohle_client::admin::{
    DeadLetter, DeadLetters, LagDetail, LetterContent, LetterState, RecordName, Resent,
};
use hyper::StatusCode;
use maud::{Markup, html};

use super::{Group, option};
use crate::http::{Notice, PageError, PageResult, Request, Response, Url};
use crate::records::{Job, JobKind};
use crate::ui::{self, Column, Confirmation, Emphasis, Form, Listing, Table, Tone};

const TAB: &str = "dead-letters";
const LABEL: &str = "Send again";
/// The number of bytes of a key or a value that the list shows.
const SHOWN_BYTES_MAX: usize = 200;
const READING_NEEDS: &str =
    "Read on the dead-letter topic, and on the topic of its name with .resent at the end";

/// A row of the list.
struct Row {
    letter: DeadLetter,
    state: LetterState,
    content: Result<Preview, String>,
}

/// The start of a record, which keeps no batch in memory.
enum Preview {
    Record {
        key: Option<String>,
        value: Option<String>,
        is_copy: bool,
        is_uncertain: bool,
    },
    Gone,
}

impl From<LetterContent> for Preview {
    fn from(content: LetterContent) -> Self {
        let start = |bytes: Bytes| {
            let text = String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES_MAX)]);
            format!(
                "{text}{}",
                if bytes.len() > SHOWN_BYTES_MAX {
                    "…"
                } else {
                    ""
                }
            )
        };

        let is_uncertain = matches!(content, LetterContent::Uncertain(_));
        let (record, is_copy) = match content {
            LetterContent::Original(record) | LetterContent::Uncertain(record) => (record, false),
            LetterContent::Copy(record) => (record, true),
            LetterContent::Gone => return Self::Gone,
        };

        Self::Record {
            key: record.key.map(start),
            value: record.value.map(start),
            is_copy,
            is_uncertain,
        }
    }
}

/// Lists the letters on the thread that reads records, and lets `work` use them there.
async fn with_letters<T: Send + 'static, F>(
    group: &Group<'_>,
    topic: &str,
    kind: JobKind,
    work: impl FnOnce(DeadLetters) -> F + Send + 'static,
) -> Result<T, PageError>
where
    F: Future<Output = Result<T, PageError>> + Send + 'static,
{
    let id = group.id.to_owned();
    let topic = topic.to_owned();
    let limits = group.request.reading_budget().dead_letter_limits();
    let listing = |cluster| async move {
        let listed = Admin::new(cluster)
            .list_dead_letters(&id, &topic, limits)
            .await;
        work(listed.map_err(|error| PageError::from(error).needing(READING_NEEDS))?).await
    };

    Job::admit(group.request, kind).await?.run(listing).await
}

async fn topic_of(group: &Group<'_>) -> Result<Option<String>, PageError> {
    let topic = group.request.admin().dead_letter_topic(group.id).await;
    topic.map_err(|error| PageError::from(error).needing("DescribeConfigs on the group"))
}

pub(super) async fn show(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    let Some(topic) = topic_of(&group).await? else {
        let next_step = html! { "Set its " code { "errors.deadletterqueue.topic.name" } " to keep the records that fail." };
        return Ok(group
            .page(
                TAB,
                ui::empty("This group has no dead-letter topic", next_step),
            )
            .into());
    };

    let url = group.url().join(TAB);
    let shows_all = request.query().has("all");
    let listing = Listing::new(&request.current_url(), "");
    let page = listing.clone();
    let read = with_letters(
        &group,
        &topic,
        JobKind::Page,
        move |mut listed| async move {
            let waiting = unsent(&listed, listed.letters.clone());
            let counts = (waiting.len(), listed.letters.len());

            let visible = page
                .visible(if shows_all { &listed.letters } else { &waiting })
                .to_vec();
            let mut rows: Vec<Row> = Vec::new();
            for letter in visible {
                let content = match rows.last() {
                    // Each further letter of a partition without a leader would wait as long as the first.
                    Some(Row {
                        letter: last,
                        content: Err(message),
                        ..
                    }) if last.record.topic == letter.record.topic
                        && last.record.partition == letter.record.partition =>
                    {
                        Err(message.clone())
                    }
                    _ => listed
                        .content(&letter)
                        .await
                        .map(Preview::from)
                        .map_err(|error| error.message()),
                };

                rows.push(Row {
                    state: listed.state(&letter),
                    letter,
                    content,
                });
            }

            Ok((rows, counts, listed.is_complete, listed.other_record_count))
        },
    );

    let (rows, (waiting, all), is_complete, other_records) = read.await?;
    let may_send = waiting > 0 && !request.is_read_only();
    let columns = [
        Column::short("Select").shown_if(may_send),
        Column::text("Record"),
        Column::short("State"),
        Column::short("Failed at"),
        Column::number("Deliveries"),
        Column::text("Cause"),
        Column::text("Key"),
        Column::wide("Value"),
    ];

    let tools = html! {
        (ui::choices("Letters", [
            (format!("Waiting ({waiting})"), url.clone(), !shows_all),
            (format!("All ({all})"), url.clone().with("all", "true"), shows_all),
        ]))
        @if may_send { (ui::button(Emphasis::Plain, "Send all again", url.clone().join("resend").with("all", "true"))) }
    };

    let table = Table::new("Dead letters", columns)
        .rows(rows.iter().map(|row| cells(&request, &topic, row)))
        .listing(&listing, if shows_all { all } else { waiting })
        .tools(tools)
        .empty(
            "No letter waits",
            html! { "The records that fail appear in " (ui::link(request.url(&["topics", &topic]), &topic)) "." },
        );

    let body = html! {
        @if !is_complete { (incomplete_notice(&group)) }
        @if other_records > 0 {
            (ui::notice(Tone::Info, html! { (ui::name(&topic)) " has " (ui::count(other_records, "record")) " without the headers of a letter" }, ""))
        }
        @if may_send {
            (Form::get(url.join("resend"), html! { (table) }).submit(Emphasis::Primary, "Send the selected again"))
        } @else {
            (table)
        }
    };

    Ok(group.page(TAB, body).into())
}

fn unsent(listed: &DeadLetters, mut letters: Vec<DeadLetter>) -> Vec<DeadLetter> {
    letters.retain(|letter| listed.state(letter) != LetterState::Sent);
    letters
}

fn incomplete_notice(group: &Group<'_>) -> Markup {
    let command = ui::shell_words(command(group));
    ui::notice(
        Tone::Warning,
        "There are more letters than the console reads",
        html! { "Only " code { (command) } " reaches the later ones." },
    )
}

fn cells(
    request: &Request,
    dead_letter_topic: &str,
    Row {
        letter,
        state,
        content,
    }: &Row,
) -> [Markup; 8] {
    let record = &letter.record;
    let name = letter.record.to_string();
    let link = |topic: &str, (partition, offset): (i32, i64)| {
        ui::link(
            request
                .url(&["topics", topic, "records"])
                .join(partition)
                .join(offset),
            &name,
        )
    };

    let text = |text: &Option<String>| ui::or_absent(text.as_deref().map(ui::name));
    let (source, key, value) = match content {
        Ok(Preview::Record {
            key,
            value,
            is_copy: false,
            is_uncertain,
        }) => {
            let source = html! {
                (link(&record.topic, (record.partition, record.offset)))
                @if *is_uncertain { (ui::remark("dated after its letter, and may be another record")) }
            };
            (source, text(key), text(value))
        }
        Ok(Preview::Record {
            key,
            value,
            is_copy: true,
            ..
        }) => {
            let source = html! { (link(dead_letter_topic, letter.place)) (ui::remark("only a copy without headers is left")) };
            (source, text(key), text(value))
        }
        Ok(Preview::Gone) => (
            ui::name(&name),
            ui::absent(),
            ui::muted("The record is gone, and its letter has no copy."),
        ),
        Err(message) => (
            ui::name(&name),
            ui::absent(),
            ui::toned(Tone::Warning, message),
        ),
    };

    let is_sent = *state == LetterState::Sent;
    [
        html! { @if !is_sent { input type="checkbox" name="record" value=(name) aria-label={ "Select " (name) }; } },
        source,
        ui::badge(
            if is_sent { Tone::Good } else { Tone::Neutral },
            state.to_string(),
        ),
        ui::time(letter.timestamp_ms),
        ui::or_absent(letter.delivery_count.map(ui::number)),
        ui::name(&letter.cause),
        key,
        value,
    ]
}

/// The group's dead-letter topic, and the records that the address names. None stands for all, which it must say.
async fn selection(group: &Group<'_>) -> Result<(String, Vec<RecordName>), PageError> {
    let query = group.request.query();
    let parse = |text: &str| {
        text.parse()
            .map_err(|error| PageError::invalid(format!("\"{text}\" is wrong: {error}.")))
    };
    let names: Vec<RecordName> = query.all("record").map(parse).collect::<Result<_, _>>()?;
    if names.is_empty() != query.has("all") {
        return Err(PageError::invalid(
            "Select the letters whose records are to be sent again.",
        ));
    }

    let topic = topic_of(group)
        .await?
        .ok_or_else(|| PageError::not_found("The group has no dead-letter topic."))?;
    Ok((topic, names))
}

fn select(listed: &DeadLetters, names: &[RecordName]) -> Result<Vec<DeadLetter>, PageError> {
    listed
        .select(names)
        .map_err(|name| PageError::not_found(format!("The group has no letter for {name}.")))
}

pub(super) async fn confirm(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    let (topic, names) = selection(&group).await?;
    let command = ui::command(resend_command(&group, &names));
    let is_all = names.is_empty();

    let read = with_letters(
        &group,
        &topic,
        JobKind::Page,
        move |mut listed| async move {
            let letters = unsent(&listed, select(&listed, &names)?);
            let warnings = listed.warnings(&letters).await;
            Ok((letters, warnings, listed.is_complete))
        },
    );

    let (letters, warnings, is_complete) = read.await?;
    let topics: BTreeSet<&str> = letters
        .iter()
        .map(|letter| letter.record.topic.as_str())
        .collect();
    let consequences = html! {
        @if !is_complete { (incomplete_notice(&group)) }
        @for warning in &warnings { (ui::notice(Tone::Warning, "Sending may have further effects", ui::name(warning))) }
        p {
            "This sends the records of " (ui::count(letters.len(), "waiting letter")) " back to " (ui::list(topics.into_iter().map(ui::name)))
            @if is_all { ", and those of letters that arrive in the meantime" } ". It cannot be undone."
        }
        p { "They keep their partitions, keys and headers. Each is sent once, also if you repeat this." }
        p { "A letter is named and skipped if it was perhaps sent before, or if its record is gone or may be another one." }
    };

    let body = match request.is_read_only() {
        true => html! { (ui::notice(Tone::Info, "This console is read-only", "")) (command) },
        false => html! {
            (Confirmation {
                action: request.current_url().to_string(),
                body: consequences,
                command,
                emphasis: Emphasis::Primary,
                label: LABEL,
                cancel: group.url().join(TAB).to_string(),
            })
        },
    };

    Ok(group.change_page(LABEL, body).into())
}

pub(super) async fn apply(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Partitions).await?;
    let (topic, names) = selection(&group).await?;
    let command = ui::shell_words(resend_command(&group, &names));

    let sending = with_letters(
        &group,
        &topic,
        JobKind::Search,
        move |mut listed| async move {
            let letters = select(&listed, &names)?;
            let mut resent = Resent::default();
            let result = listed.resend(&letters, false, &mut resent, drop).await;
            Ok((resent, result))
        },
    );

    let (resent, result) = sending.await?;
    let list = group.url().join(TAB);

    let error = result.err().map(|error| {
        PageError::from(error)
            .needing("Read and Write on the records' topics, and Create and Write on the topic with .resent at the end")
    });
    if error.is_none() && resent.skipped.is_empty() {
        return Ok(Response::Redirect(
            list,
            Some(Notice {
                text: resent.summary(),
                command: Some(command),
            }),
        ));
    }

    let status = error
        .as_ref()
        .map_or(StatusCode::CONFLICT, |error| error.status);
    Ok(Response::Rejected(
        status,
        group.change_page(LABEL, shortfall(&resent, error.as_ref(), &list)),
    ))
}

/// Says what was not sent.
fn shortfall(resent: &Resent, error: Option<&PageError>, list: &Url) -> Markup {
    let rows = resent
        .skipped
        .iter()
        .map(|it| [ui::name(&it.record.to_string()), html! { (it.reason) }]);
    html! {
        (ui::notice(Tone::Warning, "Not all records were sent", resent.summary()))
        @if let Some(error) = error { (ui::notice(Tone::Bad, "The sending has not finished. Repeat it to send the rest", &error.message)) }
        @if !resent.skipped.is_empty() { (Table::new("Skipped letters", [Column::text("Record"), Column::text("Reason")]).rows(rows)) }
        p { (ui::button(Emphasis::Plain, "Back to the letters", list)) }
    }
}

fn command(group: &Group<'_>) -> Vec<String> {
    [
        group.request.command("dead-letters"),
        option("--group", group.id),
    ]
    .concat()
}

fn resend_command(group: &Group<'_>, names: &[RecordName]) -> Vec<String> {
    let mut words = command(group);
    words.extend(["--resend", "--yes"].map(str::to_owned));

    // The name of a topic may begin with a hyphen.
    words.extend(
        names
            .iter()
            .any(|name| name.topic.starts_with('-'))
            .then(|| "--".to_owned()),
    );

    words.extend(names.iter().map(ToString::to_string));
    words
}
