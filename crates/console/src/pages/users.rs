//! The users that have SCRAM credentials, and the changes of their passwords.

use dohle_client::admin::only;
use dohle_client::{Admin, ScramHash, new_credential};
use dohle_protocol::ErrorCode;
use dohle_security::scram::{ITERATIONS_MAX, ITERATIONS_MIN};
use maud::{Markup, html};

use super::changes::{self, Change, integer_field, text_field};
use crate::http::{PageError, PageResult, Parameters, Request, Route, Url};
use crate::ui::{self, Column, Emphasis, Field, Listing, Page, Section, Table, Tone};

pub(crate) fn routes() -> Vec<Route> {
    let mut routes = vec![Route::get("/users", list)];
    routes.extend(changes::routes::<NewPassword>("/set-password"));
    routes.extend(changes::routes::<CredentialDeletion>(
        "/users/{user}/{mechanism}/delete",
    ));
    routes
}

async fn list(request: Request) -> PageResult {
    let listing = Listing::new(&request.current_url(), "name");
    let mut credentials = Vec::new();
    let users = request.admin().describe_user_scram_credentials(&[]).await;
    for (user, infos) in
        users.map_err(|error| PageError::from(error).needing("Describe on the cluster"))?
    {
        if listing.matches(&user) {
            credentials.extend(infos?.into_iter().map(|info| (user.clone(), info)));
        }
    }

    listing.sort(&mut credentials, |left, right| left.0.cmp(&right.0));

    let columns = [
        Column::text("User").sortable("name"),
        Column::short("Mechanism"),
        Column::number("Iterations"),
        Column::short("See also"),
        Column::actions().shown_if(!request.is_read_only()),
    ];

    let rows = listing.visible(&credentials).iter().map(|(user, info)| {
        let related = [("acls", "ACLs", format!("User:{user}")), ("quotas", "Quotas", user.clone())];

        let actions = info.mechanism.map(ScramHash::mechanism).map(|mechanism| {
            let change = request
                .url(&["set-password"])
                .with("user", user)
                .with("mechanism", mechanism)
                .with("iterations", info.iterations);

            ui::inline(html! {
                (ui::button(Emphasis::Plain, "Set password", change))
                (ui::button(Emphasis::Plain, "Delete", request.url(&["users", user, mechanism, "delete"])))
            })
        });

        [
            ui::name(user),
            ui::or_absent(info.mechanism.map(ScramHash::mechanism)),
            ui::number(info.iterations),
            ui::list(
                related.map(|(section, label, search)| ui::link(request.url(&[section]).with("q", search), label)),
            ),
            actions.unwrap_or_default(),
        ]
    });

    let table = Table::new("Users", columns)
        .rows(rows)
        .listing(&listing, credentials.len())
        .searchable();
    let body = html! {
        (table.complete_if(!request.lacks_controller()).empty("No users with SCRAM credentials", "Add one for each application that logs in with a password."))
        (ui::remark("The cluster does not store users who log in with PLAIN, a certificate or a token, so they are not listed."))
    };

    let add = changes::button(
        &request,
        Emphasis::Primary,
        "Add user",
        &request.url(&["set-password"]),
    );

    Ok(Page::new(Section::Users, "Users", body).action(add).into())
}

/// The credential of a user for one mechanism.
struct Credential {
    user: String,
    hash: ScramHash,
}

impl Credential {
    fn new(user: &str, mechanism: &str) -> Result<Self, PageError> {
        let hash = ScramHash::from_mechanism(mechanism);
        let hash = hash.ok_or_else(|| {
            PageError::invalid(format!("\"{mechanism}\" is not a mechanism of SCRAM."))
        })?;

        Ok(Self {
            user: user.to_owned(),
            hash,
        })
    }

    async fn exists(&self, admin: &Admin) -> Result<bool, PageError> {
        match only(
            admin
                .describe_user_scram_credentials(std::slice::from_ref(&self.user))
                .await?,
        ) {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(false),
            infos => Ok(infos?.iter().any(|info| info.mechanism == Some(self.hash))),
        }
    }

    fn command(&self, request: &Request, option: &str, value: &str) -> String {
        changes::tool_command(
            request,
            "kafka-configs",
            ["--alter", "--user", &self.user, option, value],
        )
    }
}

/// Creates or replaces a credential. The password is asked for in the review, so it travels only in the body of the
/// POST.
struct NewPassword {
    credential: Credential,
    iterations: u32,
    is_replacement: bool,
}

impl Change for NewPassword {
    const LABEL: &'static str = "Set password";

    fn page(request: &Request, body: Markup) -> Page {
        Page::new(Section::Users, Self::LABEL, body).parent("Users", Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["users"])
    }

    fn fields(_: &Request, values: &Parameters) -> Option<Markup> {
        let mechanisms = ScramHash::ALL.map(|hash| (hash.mechanism(), hash.mechanism()));
        Some(html! {
            (text_field(values, "user", "User").required().hint("The name without User: in front. The next step asks for the password."))
            (ui::field_row(html! {
                (Field::select("mechanism", "Mechanism", mechanisms).value(values.get("mechanism").unwrap_or_default()))
                (integer_field(values, "iterations", "Iterations").placeholder(ITERATIONS_MIN))
            }))
        })
    }

    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError> {
        let mechanism = values.required("mechanism")?;
        let typed = Credential::new(values.get("user").unwrap_or_default(), mechanism)?;
        let trimmed = Credential::new(values.required("user")?, mechanism)?;

        // Blanks around a name are a slip, unless such a user exists.
        let is_meant = typed.user != trimmed.user && typed.exists(request.admin()).await?;
        let credential = if is_meant { typed } else { trimmed };

        let iterations = values.number("iterations")?.unwrap_or(ITERATIONS_MIN);
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
            return Err(PageError::invalid(format!(
                "The iterations must be between {ITERATIONS_MIN} and {ITERATIONS_MAX}."
            )));
        }

        Ok(Self {
            is_replacement: credential.exists(request.admin()).await?,
            credential,
            iterations,
        })
    }

    fn subject(&self) -> Option<String> {
        Some(
            if self.is_replacement {
                "existing"
            } else {
                "new"
            }
            .to_owned(),
        )
    }

    fn consequences(&self) -> Markup {
        html! {
            (ui::facts(html! {
                (ui::fact("User", ui::name(&self.credential.user)))
                (ui::fact("Mechanism", self.credential.hash.mechanism()))
                (ui::fact("Iterations", ui::number(self.iterations)))
            }))
            @if self.is_replacement {
                (ui::notice(Tone::Warning, "This replaces the user's password", "Clients with the old one stay connected, but cannot log in again."))
            }
            (Field::password("password", "Password").required().autocomplete("new-password"))
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        let tool = self
            .credential
            .command(request, "--add-config-file", "/dev/stdin");
        Some(format!(
            "{} | {tool}",
            password_prompt(self.credential.hash, self.iterations)
        ))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        let password = request
            .form()
            .get("password")
            .filter(|password| !password.is_empty());
        let password =
            password.ok_or_else(|| PageError::invalid("The password must not be empty."))?;
        let upsertion = new_credential(
            &self.credential.user,
            self.credential.hash,
            self.iterations,
            password,
        );

        Ok(only(
            request
                .admin()
                .alter_user_scram_credentials(vec![upsertion], &[])
                .await,
        )?)
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        self.credential.exists(admin).await.unwrap_or(true)
    }

    fn outcome(&self) -> String {
        format!(
            "Set the password of {} for {}.",
            self.credential.user,
            self.credential.hash.mechanism()
        )
    }
}

/// The commands for bash or zsh that ask for a password and print the credential as a properties file. As an argument,
/// the password would show in the list of processes, and `--add-config` would drop its brackets. In the file, only
/// backslashes need an escape, and the byte-order mark keeps it from being read as Latin-1.
fn password_prompt(hash: ScramHash, iterations: u32) -> String {
    let mechanism = hash.mechanism();
    format!(
        r#"printf 'Password: ' && IFS= read -rs password && printf '\357\273\277{mechanism}=iterations={iterations},password=%s\n' "${{password//\\/\\\\}}""#
    )
}

struct CredentialDeletion(Credential);

impl Change for CredentialDeletion {
    const LABEL: &'static str = "Delete credential";
    const EMPHASIS: Emphasis = Emphasis::Danger;

    fn page(request: &Request, body: Markup) -> Page {
        Page::new(Section::Users, Self::LABEL, body).parent("Users", Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["users"])
    }

    async fn parse(request: &Request, _: &Parameters) -> Result<Self, PageError> {
        let credential = Credential::new(request.name("user"), request.name("mechanism"))?;
        if !credential.exists(request.admin()).await? {
            let Credential { user, hash } = credential;
            return Err(PageError::not_found(format!(
                "The user \"{user}\" has no credential for {}.",
                hash.mechanism()
            )));
        }

        Ok(Self(credential))
    }

    fn consequences(&self) -> Markup {
        html! {
            p {
                "The user " strong { (ui::name(&self.0.user)) } " will no longer be able to log in with " (self.0.hash.mechanism())
                ". Clients that have logged in stay connected, and the user's ACLs and quotas remain."
            }
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        Some(
            self.0
                .command(request, "--delete-config", self.0.hash.mechanism()),
        )
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        Ok(only(
            request
                .admin()
                .alter_user_scram_credentials(Vec::new(), &[(self.0.user.clone(), self.0.hash)])
                .await,
        )?)
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        !self.0.exists(admin).await.unwrap_or(false)
    }

    fn outcome(&self) -> String {
        format!(
            "Deleted the credential of {} for {}.",
            self.0.user,
            self.0.hash.mechanism()
        )
    }
}
