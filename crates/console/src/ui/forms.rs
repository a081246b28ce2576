//! Forms, their fields, and the question before a change. All of them work without script.

use std::fmt::Display;

use maud::{Markup, Render, html};

use super::{Emphasis, Tone, button, notice};
use crate::sessions::Secret;

/// The field by which the server recognizes a form that is sent again.
pub(crate) const FORM_ID: &str = "form-id";

#[derive(Debug)]
enum Control {
    /// An `input` of this type.
    Input(&'static str),
    Integer,
    Lines(u8),
    /// The values of the options, with their labels.
    Select(Vec<(String, String)>),
    Checkbox {
        is_checked: bool,
    },
}

/// A control with its label.
#[derive(Debug)]
#[must_use]
pub(crate) struct Field {
    control: Control,
    name: String,
    label: String,
    value: String,
    placeholder: Option<String>,
    hint: Option<Markup>,
    autocomplete: &'static str,
    is_required: bool,
}

impl Field {
    fn new(control: Control, name: &str, label: &str) -> Self {
        Self {
            control,
            name: name.to_owned(),
            label: label.to_owned(),
            value: String::new(),
            placeholder: None,
            hint: None,
            autocomplete: "off",
            is_required: false,
        }
    }

    pub(crate) fn text(name: &str, label: &str) -> Self {
        Self::new(Control::Input("text"), name, label)
    }

    /// A short field for an integer. The browser treats it as text, so that it rounds nothing.
    pub(crate) fn integer(name: &str, label: &str) -> Self {
        Self::new(Control::Integer, name, label)
    }

    /// A password, whose [`value`](Self::value) is never sent to the browser.
    pub(crate) fn password(name: &str, label: &str) -> Self {
        Self::new(Control::Input("password"), name, label)
    }

    /// Several lines in a fixed-width font. Browsers send each line break as CR LF.
    pub(crate) fn lines(name: &str, label: &str, rows: u8) -> Self {
        Self::new(Control::Lines(rows), name, label)
    }

    /// A choice among `options`, each a value and its label. [`value`](Self::value) selects one.
    pub(crate) fn select(
        name: &str,
        label: &str,
        options: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) -> Self {
        let options = options
            .into_iter()
            .map(|(value, label)| (value.to_string(), label.to_string()));
        Self::new(Control::Select(options.collect()), name, label)
    }

    /// Sends `true`, or the [`value`](Self::value), if it is checked, and otherwise nothing.
    pub(crate) fn checkbox(name: &str, label: &str, is_checked: bool) -> Self {
        Self::new(Control::Checkbox { is_checked }, name, label).value("true")
    }

    pub(crate) fn value(mut self, value: impl Display) -> Self {
        self.value = value.to_string();
        self
    }

    /// Sets an example or the default, which is shown while the field is empty.
    pub(crate) fn placeholder(mut self, text: impl Display) -> Self {
        self.placeholder = Some(text.to_string());
        self
    }

    /// Sets a sentence below the control.
    pub(crate) fn hint(mut self, hint: impl Render) -> Self {
        self.hint = Some(hint.render());
        self
    }

    /// Tells password managers what the field is: `username`, `current-password` or `new-password`.
    pub(crate) fn autocomplete(mut self, purpose: &'static str) -> Self {
        self.autocomplete = purpose;
        self
    }

    pub(crate) fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    fn control(&self) -> Markup {
        let input = |kind: &str| {
            html! {
                input type=(kind) name=(self.name) value=[(kind != "password").then_some(&self.value)]
                    placeholder=[&self.placeholder] required[self.is_required] autocomplete=(self.autocomplete)
                    autocapitalize="off" spellcheck="false";
            }
        };

        match &self.control {
            Control::Input(kind) => input(kind),
            Control::Integer => input("text"),
            // A browser drops the first line break of a text area, which must not be the value's own.
            Control::Lines(rows) => html! {
                textarea name=(self.name) rows=(rows) placeholder=[&self.placeholder] required[self.is_required]
                    autocapitalize="off" spellcheck="false" { "\n" (self.value) }
            },
            Control::Select(options) => html! {
                select name=(self.name) {
                    @for (value, label) in options { option value=(value) selected[*value == self.value] { (label) } }
                }
            },
            Control::Checkbox { is_checked } => html! {
                input type="checkbox" name=(self.name) value=(self.value) checked[*is_checked] required[self.is_required];
            },
        }
    }
}

impl Render for Field {
    fn render(&self) -> Markup {
        let class = match self.control {
            Control::Input(_) | Control::Lines(_) => "field",
            Control::Integer => "field integer",
            Control::Select(_) => "field select",
            Control::Checkbox { .. } => "field checkbox",
        };

        html! {
            div class=(class) {
                label { span { (self.label) } (self.control()) }
                @if let Some(hint) = &self.hint { span.remark { (hint) } }
            }
        }
    }
}

/// A value that a form passes on unseen.
pub(crate) fn hidden(name: &str, value: impl Display) -> Markup {
    html! { input type="hidden" name=(name) value=(value.to_string()); }
}

/// Puts fields side by side.
pub(crate) fn field_row(fields: impl Render) -> Markup {
    html! { div.field-row { (fields) } }
}

/// A form. It has a box of its own unless it is within a panel or a table.
#[derive(Debug)]
#[must_use]
pub(crate) struct Form {
    method: &'static str,
    action: String,
    class: &'static str,
    error: Option<Markup>,
    fields: Markup,
    buttons: Vec<Markup>,
}

impl Form {
    /// A form that makes a change. `fields` holds [`Field`]s, [`hidden`] values and any other markup.
    pub(crate) fn post(action: impl Display, fields: Markup) -> Self {
        Self {
            method: "post",
            action: action.to_string(),
            class: "form",
            error: None,
            fields,
            buttons: Vec::new(),
        }
    }

    /// A form that leads to a view, such as a preview. Browsers drop the query of `action`.
    pub(crate) fn get(action: impl Display, fields: Markup) -> Self {
        Self {
            method: "get",
            ..Self::post(action, fields)
        }
    }

    /// Puts fields and buttons into one line that wraps, as for filters.
    pub(crate) fn in_line(mut self) -> Self {
        self.class = "form in-line";
        self
    }

    /// Says above the fields why the last attempt failed, if it did.
    pub(crate) fn error(mut self, message: Option<impl Render>) -> Self {
        self.error = message.map(|message| notice(Tone::Bad, message, ""));
        self
    }

    /// Adds a button that submits. The Enter key presses the first one.
    pub(crate) fn submit(mut self, emphasis: Emphasis, label: &str) -> Self {
        self.buttons
            .push(html! { button class=(emphasis.class()) { (label) } });
        self
    }

    /// Adds a link "Cancel".
    pub(crate) fn cancel(mut self, href: impl Display) -> Self {
        self.buttons.push(button(Emphasis::Plain, "Cancel", href));
        self
    }
}

impl Render for Form {
    fn render(&self) -> Markup {
        html! {
            form class=(self.class) method=(self.method) action=(self.action) {
                @if let Some(error) = &self.error { div role="alert" { (error) } }
                @if self.method == "post" { (hidden(FORM_ID, Secret::random().text())) }
                (self.fields)
                div.inline { @for button in &self.buttons { (button) } }
            }
        }
    }
}

/// The last step before a change: what it will do, the command that does the same, and the button.
#[derive(Debug)]
pub(crate) struct Confirmation<'a> {
    /// Where the form posts to.
    pub(crate) action: String,
    /// The consequences or a preview, with the [`hidden`] values of the change.
    pub(crate) body: Markup,
    /// A [`command`](super::command()).
    pub(crate) command: Markup,
    pub(crate) emphasis: Emphasis,
    /// The label of the button, such as "Delete topic".
    pub(crate) label: &'a str,
    /// Where "Cancel" leads.
    pub(crate) cancel: String,
}

impl Render for Confirmation<'_> {
    fn render(&self) -> Markup {
        let form = Form::post(&self.action, html! { (self.body) (self.command) });
        form.submit(self.emphasis, self.label)
            .cancel(&self.cancel)
            .render()
    }
}
