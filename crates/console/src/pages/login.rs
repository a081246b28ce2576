//! The login page, and what its forms mean.

use dohle_security::SaslMechanism;
use dohle_security::login::Account;
use maud::{Markup, Render, html};

use crate::http::{PageError, Parameters, Url};
use crate::sessions::{Admission, Credentials};
use crate::ui::{self, Emphasis, Field, Form, Page, Tone};

/// The field of the query with the page that follows the login.
pub(crate) const NEXT: &str = "next";
/// The field of the query or the form with the start token.
pub(crate) const START_TOKEN: &str = "token";
const MECHANISM: &str = "mechanism";
const USER: &str = "user";
const PASSWORD: &str = "password";
const BEARER_TOKEN: &str = "bearer";

/// What the login page shows.
pub(crate) struct LoginPage<'a> {
    pub(crate) admission: &'a Admission,
    /// Where the page's forms post to.
    pub(crate) action: Url,
    /// The fields of the last attempt.
    pub(crate) form: &'a Parameters,
    /// Why that attempt has failed.
    pub(crate) error: Option<&'a str>,
    /// The page that a link on another site has led to. Browsers send no cookie with such a request, but with the next
    /// one.
    pub(crate) continue_to: Option<Url>,
}

impl LoginPage<'_> {
    pub(crate) fn page(&self) -> Page {
        let body = html! {
            @if let Some(error) = self.error { div role="alert" { (ui::notice(Tone::Bad, error, "")) } }
            @if let Some(url) = &self.continue_to { p { "Already logged in? " a href=(url) { "Continue" } } }
            @if let Admission::Login(mechanisms) = self.admission {
                (self.password_form(mechanisms))
                @if mechanisms.contains(&SaslMechanism::OAuthBearer) { (self.bearer_form()) }
            } @else {
                (self.start_token_form())
            }
        };

        Page::new(None, "Log in", body)
    }

    fn password_form(&self, mechanisms: &[SaslMechanism]) -> Markup {
        let names: Vec<_> = mechanisms
            .iter()
            .filter(|it| **it != SaslMechanism::OAuthBearer)
            .map(|it| it.name())
            .collect();
        let Some(first) = names.first() else {
            return html! {};
        };

        let fields = html! {
            p { "Use your Kafka account. Its ACLs decide what you can see and change." }
            (Field::text(USER, "User").value(self.form.get(USER).unwrap_or_default()).autocomplete("username").required())
            (Field::password(PASSWORD, "Password").autocomplete("current-password").required())
            @if names.len() == 1 {
                (ui::hidden(MECHANISM, first))
            } @else {
                (Field::select(MECHANISM, "Mechanism", names.iter().map(|name| (name, name)))
                    .value(self.form.get(MECHANISM).unwrap_or(first)))
            }
        };

        Form::post(&self.action, fields)
            .submit(Emphasis::Primary, "Log in")
            .render()
    }

    fn bearer_form(&self) -> Markup {
        let hint =
            "Paste an access token from your identity provider. The console cannot renew it.";
        let fields = html! {
            (ui::hidden(MECHANISM, SaslMechanism::OAuthBearer.name()))
            (Field::password(BEARER_TOKEN, "OAuth token").hint(hint).required())
        };

        Form::post(&self.action, fields)
            .submit(Emphasis::Plain, "Log in with the token")
            .render()
    }

    fn start_token_form(&self) -> Markup {
        let fields = html! {
            p { "Open the address that the console printed at its start, or paste the token at its end. A node writes that address to the file console.url, which its log names." }
            (Field::password(START_TOKEN, "Start token").required())
        };

        Form::post(&self.action, fields)
            .submit(Emphasis::Primary, "Log in")
            .render()
    }
}

/// Reads a form of the login page. Without a mechanism, the first of `mechanisms` counts.
///
/// # Errors
/// If a field is missing, or the mechanism is none of `mechanisms`.
pub(crate) fn credentials(
    form: &Parameters,
    mechanisms: &[SaslMechanism],
) -> Result<Credentials, PageError> {
    let mechanism = mechanisms
        .iter()
        .find(|it| form.get(MECHANISM).is_none_or(|name| name == it.name()));
    let mechanism = *mechanism
        .ok_or_else(|| PageError::invalid("This console does not offer that mechanism."))?;
    if mechanism == SaslMechanism::OAuthBearer {
        let token = form.required(BEARER_TOKEN)?;
        // People copy the value of the header as a whole.
        return Ok(Credentials::Token(
            token.strip_prefix("Bearer ").unwrap_or(token).to_owned(),
        ));
    }

    let user = form.required(USER)?.to_owned();

    // Blanks around a password belong to it.
    let password = form.get(PASSWORD).filter(|password| !password.is_empty());
    let password = password
        .ok_or_else(|| PageError::invalid("Enter the password."))?
        .to_owned();

    Ok(Credentials::Password(Account {
        hash: mechanism.scram_hash(),
        user,
        password,
    }))
}
