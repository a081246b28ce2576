//! The files, variables and token services that a broker lets mirrors use.
//!
//! The client that creates a mirror chooses where its password is sent. So a mirror reaches only what the broker's
//! static settings have reserved for mirrors, whatever the providers allow for other purposes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use super::login_module::ModuleText;
use super::security::{Content, JAAS, MirrorSecurity, check_kerberos, is_direct};
use super::{MirrorConfigError, invalid, is_made_of};
use crate::references::{Place, Providers, ReferenceSource, entries, is_reference};
use crate::server_config::ServerConfig;

pub(crate) const ALLOWLIST: &str = "mirror.secrets.allowlist";

/// The files and variables of a broker.
pub trait SecretSource: ReferenceSource {
    /// The path without symbolic links.
    ///
    /// # Errors
    /// If it leads nowhere.
    fn real_path(&self, path: &Path) -> io::Result<PathBuf>;
}

/// An entry of the allowlist.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Allowance {
    /// A file, or a folder with everything below it.
    Path(PathBuf),
    Variable(String),
    /// A URL without its query.
    Service(String),
}

impl Allowance {
    fn parse(entry: &str) -> Option<Self> {
        match entry.split_once(':') {
            Some(("env", name)) if !name.is_empty() && is_made_of(name, "_") => {
                Some(Self::Variable(name.to_owned()))
            }
            Some(("http" | "https", rest)) if !rest.contains(['@', '?', '*']) => {
                Some(Self::Service(entry.to_owned()))
            }
            _ => (is_direct(Path::new(entry)) && !entry.contains('*'))
                .then(|| Self::Path(entry.into())),
        }
    }
}

/// Checks the value of [`ALLOWLIST`].
pub(crate) fn check_allowlist(list: &str) -> Result<(), String> {
    match entries(list).position(|entry| Allowance::parse(entry).is_none()) {
        Some(index) => Err(format!(
            "entry {} of {ALLOWLIST} must be an absolute path, env:NAME, or a URL without user and query; there are no \
             wildcards",
            index + 1
        )),
        None => Ok(()),
    }
}

/// What a broker lets mirrors use, and its providers.
#[derive(Clone, Debug)]
pub struct MirrorSecrets {
    allowed: Vec<Allowance>,
    providers: Providers,
}

impl ServerConfig {
    /// What this node lets mirrors use, according to its static settings.
    #[must_use]
    pub fn mirror_secrets(&self) -> MirrorSecrets {
        let allowed = self
            .static_values()
            .get(ALLOWLIST)
            .map(|it| entries(it).filter_map(Allowance::parse).collect());

        MirrorSecrets {
            allowed: allowed.unwrap_or_default(),
            providers: self.providers().clone().with_usual_names(),
        }
    }
}

/// The security settings of a mirror with their secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ResolvedSecurity {
    /// The properties of a client.
    pub properties: BTreeMap<String, String>,
    /// The files that the properties name, all of which are allowed.
    pub files: Vec<PathBuf>,
    /// What references have led to, with the longest text first.
    hidden: Vec<String>,
}

impl fmt::Debug for ResolvedSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResolvedSecurity").finish_non_exhaustive()
    }
}

impl ResolvedSecurity {
    /// A message without the texts that references have led to. A source may repeat what it was sent.
    #[must_use]
    pub fn redact(&self, message: &str) -> String {
        let hidden = self.hidden.iter().filter(|text| !text.is_empty());
        hidden
            .fold(message.to_owned(), |message, text| {
                message.replace(text, "\0")
            })
            .replace('\0', "[hidden]")
    }
}

impl MirrorSecrets {
    /// Resolves the references, and checks the files and services that the settings name. Blocks.
    ///
    /// # Errors
    /// If one of them is not allowed or does not exist. The message contains nothing that was read, and does not reveal
    /// whether a forbidden file exists.
    pub fn resolve(
        &self,
        security: &MirrorSecurity,
        source: &dyn SecretSource,
    ) -> Result<ResolvedSecurity, MirrorConfigError> {
        let mut resolver = Resolver {
            secrets: self,
            source,
            resolved: ResolvedSecurity::default(),
        };

        for (name, value) in &security.settings {
            let value = if name == JAAS {
                resolver.module(value)
            } else {
                resolver.value(Content::of_setting(name), value)
            };
            resolver
                .resolved
                .hidden
                .sort_by_key(|text| Reverse(text.len()));

            let value = value.map_err(|reason| invalid(name, resolver.resolved.redact(&reason)))?;
            resolver.resolved.properties.insert(name.clone(), value);
        }

        Ok(resolver.resolved)
    }
}

struct Resolver<'a> {
    secrets: &'a MirrorSecrets,
    source: &'a dyn SecretSource,
    resolved: ResolvedSecurity,
}

impl Resolver<'_> {
    /// Resolves a login module. Each option is resolved on its own, so that a quote in a password cannot add others.
    fn module(&mut self, written: &str) -> Result<String, String> {
        let mut module = ModuleText::parse(&self.text(written)?)?;
        check_kerberos(&module)?;

        for (name, value) in &mut module.options {
            let content = Content::of_option(name);
            if is_reference(written) && content != Some(Content::Plain) {
                self.resolved.hidden.push(value.clone());
            }
            *value = self.value(content, value)?;
        }

        Ok(module.to_text())
    }

    fn value(&mut self, content: Option<Content>, written: &str) -> Result<String, String> {
        let content = content.ok_or("it has an option that mirrors do not know")?;
        let value = self.text(written)?;
        if !matches!(content, Content::File | Content::Url) || value.is_empty() {
            return Ok(value);
        }

        let service = Allowance::Service(value.split('?').next().unwrap_or_default().to_owned());

        match content.path_in(&value) {
            Some(path) => {
                self.check_path(path, written)?;
                self.resolved.files.push(path.to_owned());
            }
            None if content == Content::Url && self.secrets.allowed.contains(&service) => {}
            None => return Err(forbidden(written)),
        }

        Ok(value)
    }

    /// The text that a reference leads to, or else the value itself.
    fn text(&mut self, written: &str) -> Result<String, String> {
        if !is_reference(written) {
            return Ok(written.to_owned());
        }

        let text = self
            .secrets
            .providers
            .resolve_permitted(written, self.source, |place| match place {
                Place::File(path) => self.check_path(&path, &path.to_string_lossy()),
                Place::Variable(name)
                    if self
                        .secrets
                        .allowed
                        .contains(&Allowance::Variable(name.to_owned())) =>
                {
                    Ok(())
                }
                Place::Variable(name) => Err(forbidden(&format!("env:{name}"))),
            })?;

        self.resolved.hidden.push(text.trim().to_owned());
        Ok(text.trim().to_owned())
    }

    /// Checks that a path is allowed. Links may stay among the allowed paths, as those in a mounted secret of
    /// Kubernetes do.
    fn check_path(&self, path: &Path, shown: &str) -> Result<(), String> {
        let roots = self.secrets.allowed.iter().filter_map(|it| {
            if let Allowance::Path(root) = it {
                Some(root)
            } else {
                None
            }
        });

        if !is_direct(path) || !roots.clone().any(|root| path.starts_with(root)) {
            return Err(forbidden(shown));
        }

        let real = self
            .source
            .real_path(path)
            .map_err(|error| format!("cannot read {shown}: {error}"))?;
        match roots
            .filter_map(|root| self.source.real_path(root).ok())
            .any(|root| real.starts_with(root))
        {
            true => Ok(()),
            false => Err(forbidden(&format!("the target of the link {shown}"))),
        }
    }
}

fn forbidden(place: &str) -> String {
    format!("{place} is not within {ALLOWLIST} in the settings file of the broker")
}
