//! The steps of a change: a form, a review with the command that does the same, and the change itself.
//!
//! All steps have one address. The form and the review answer a GET, so a link can fill them in. Only the POST changes
//! the cluster.

use std::time::Duration;

use dohle_client::Admin;
use hyper::StatusCode;
use maud::{Markup, html};
use tokio::time::{sleep, timeout};

use crate::http::{Notice, PageError, PageResult, Parameters, Request, Response, Route, Url};
use crate::ui::{self, Confirmation, Emphasis, Form, Page, Tone};

/// The field of a query that leads from the form to the review.
const REVIEW: &str = "review";
/// The field that carries the [`Change::subject`] from the review to the change.
const SUBJECT: &str = "subject";
/// Brokers learn of a change shortly after the controller has confirmed it. The next page waits at most this long for
/// that.
const VISIBLE_WITHIN: Duration = Duration::from_secs(2);
const VISIBLE_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// A change of the cluster that a viewer has described completely.
pub(super) trait Change: Sized + 'static {
    /// The title of the page, and the label of the last button.
    const LABEL: &'static str;
    const EMPHASIS: Emphasis = Emphasis::Primary;

    /// Puts `body` on a page with its trail.
    fn page(request: &Request, body: Markup) -> Page;

    /// The page from which the viewer has come.
    fn origin(request: &Request) -> Url;

    /// The fields of the form, filled with `values`. `None` if the address says everything.
    fn fields(_request: &Request, _values: &Parameters) -> Option<Markup> {
        None
    }

    /// Reads the change from the address and the fields. It may ask the cluster for its present state.
    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError>;

    /// Asks the cluster whether it would make the change, if Kafka has a way to ask.
    async fn validate(&self, _admin: &Admin) -> Result<(), PageError> {
        Ok(())
    }

    /// What the review is about, if the same address may later mean something else, such as a new topic with the old
    /// name.
    fn subject(&self) -> Option<String> {
        None
    }

    /// What will happen, for the review.
    fn consequences(&self) -> Markup;

    /// The line for a shell that does the same. `None` if Kafka's tools cannot express the change.
    fn command(&self, request: &Request) -> Option<String>;

    /// Makes the change.
    async fn apply(&self, request: &Request) -> Result<(), PageError>;

    /// Whether the broker that the viewer's pages ask already shows the change.
    async fn is_visible(&self, admin: &Admin) -> bool;

    /// The sentence that says what was done.
    fn outcome(&self) -> String;

    /// The page that shows the result.
    fn destination(&self, request: &Request) -> Url {
        Self::origin(request)
    }
}

/// The routes of a change.
pub(super) fn routes<C: Change>(pattern: &'static str) -> [Route; 2] {
    [
        Route::get(pattern, prepare::<C>),
        Route::post(pattern, apply::<C>),
    ]
}

/// A button that leads to a change. A read-only console has none.
pub(super) fn button(request: &Request, emphasis: Emphasis, label: &str, href: &Url) -> Markup {
    html! { @if !request.is_read_only() { (ui::button(emphasis, label, href)) } }
}

/// The command line of a tool for this cluster, quoted for a shell.
pub(super) fn tool_command(
    request: &Request,
    tool: &str,
    arguments: impl IntoIterator<Item: Into<String>>,
) -> String {
    ui::shell_words(
        request
            .command(tool)
            .into_iter()
            .chain(arguments.into_iter().map(Into::into)),
    )
}

/// A text field that shows its value in `values` again.
pub(super) fn text_field(values: &Parameters, name: &str, label: &str) -> ui::Field {
    ui::Field::text(name, label).value(values.get(name).unwrap_or_default())
}

/// Like [`text_field`], for a whole number.
pub(super) fn integer_field(values: &Parameters, name: &str, label: &str) -> ui::Field {
    ui::Field::integer(name, label).value(values.get(name).unwrap_or_default())
}

async fn prepare<C: Change>(request: Request) -> PageResult {
    let values = request.query();
    let fields = C::fields(&request, values);
    let has_form = fields.is_some();

    if let Some(fields) = fields
        && !values.has(REVIEW)
    {
        return Ok(form::<C>(&request, fields, None).into());
    }

    let checked = async {
        let change = C::parse(&request, values).await?;
        change.validate(request.admin()).await.map(|()| change)
    };
    let change = match checked.await {
        Ok(change) => change,
        Err(error) => return reject::<C>(&request, values, error),
    };
    let command = match change.command(&request) {
        Some(line) => ui::command_line("The same in a terminal", &line),
        None => {
            html! { p { (ui::muted("Kafka's tools have no command for exactly this change.")) } }
        }
    };

    let body = if request.is_read_only() {
        html! { (ui::notice(Tone::Info, "This console is read-only", "It makes no changes.")) (command) }
    } else {
        // The values travel in the address, because a browser would rewrite the line breaks in a hidden field.
        let action = request.current_url().with(REVIEW, "").to_string();

        // The subject has none, and may be too long for an address.
        let body = html! { (change.consequences()) @if let Some(it) = change.subject() { (ui::hidden(SUBJECT, it)) } };
        let cancel = if has_form {
            request.current_url().without(REVIEW)
        } else {
            C::origin(&request)
        }
        .to_string();

        html! { (Confirmation { action, body, command, emphasis: C::EMPHASIS, label: C::LABEL, cancel }) }
    };

    Ok(C::page(&request, body).into())
}

async fn apply<C: Change>(request: Request) -> PageResult {
    let values = if request.query().has(REVIEW) {
        request.query()
    } else {
        request.form()
    };
    let checked = async {
        let change = C::parse(&request, values).await?;
        check_subject(reviewed_subject(&request), change.subject().as_deref()).map(|()| change)
    };
    let change = match checked.await {
        Ok(change) => change,
        Err(error) => return reject::<C>(&request, values, error),
    };

    match change.apply(&request).await {
        Ok(()) => {}
        // The viewer and the log must learn what may have been changed, and a form would invite a second attempt.
        Err(error)
            if error.status.is_server_error() || error.status == StatusCode::FAILED_DEPENDENCY =>
        {
            return Err(PageError {
                message: format!("{error} The intended result was: {}", change.outcome()),
                ..error
            });
        }
        Err(error) => return reject::<C>(&request, values, error),
    }

    let visible = async {
        while !change.is_visible(request.admin()).await {
            sleep(VISIBLE_CHECK_INTERVAL).await;
        }
    };

    // A viewer may be allowed to change what they may not see.
    let next = match timeout(VISIBLE_WITHIN, visible).await {
        Ok(()) => change.destination(&request),
        Err(_) => C::origin(&request),
    };

    Ok(Response::Redirect(
        next,
        Some(Notice {
            text: change.outcome(),
            command: change.command(&request),
        }),
    ))
}

/// The [`Change::subject`] that the review has shown.
pub(super) fn reviewed_subject(request: &Request) -> Option<&str> {
    request.form().get(SUBJECT)
}

/// Refuses a change of something other than the review has shown.
fn check_subject(reviewed: Option<&str>, present: Option<&str>) -> Result<(), PageError> {
    match reviewed {
        Some(reviewed) if Some(reviewed) != present => Err(PageError::new(
            StatusCode::CONFLICT,
            "The cluster has changed since the review, so nothing was done. Review the change again.",
        )),
        _ => Ok(()),
    }
}

fn form<C: Change>(request: &Request, fields: Markup, error: Option<&str>) -> Page {
    let form = Form::get(request.path(), html! { (fields) (ui::hidden(REVIEW, "")) }).error(error);
    C::page(
        request,
        html! { (form.submit(Emphasis::Primary, "Review").cancel(C::origin(request))) },
    )
}

/// Shows the form again with the error, or only the error if there is no form.
fn reject<C: Change>(request: &Request, values: &Parameters, error: PageError) -> PageResult {
    match C::fields(request, values) {
        Some(fields) => Ok(Response::Rejected(
            error.status,
            form::<C>(request, fields, Some(&error.message)),
        )),
        None => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_applies_only_to_what_the_review_has_shown() {
        assert!(check_subject(Some("1"), Some("1")).is_ok());
        assert_eq!(
            check_subject(Some("1"), Some("2")).unwrap_err().status,
            StatusCode::CONFLICT
        );
        assert!(check_subject(None, Some("2")).is_ok());
    }
}
