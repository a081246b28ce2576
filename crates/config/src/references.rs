//! References in values, such as `${file:/etc/dohle/secrets.properties:password}` and `${env:PASSWORD}`. The providers
//! that resolve them are named in the same settings, as in Kafka (`config.providers`, KIP-297 and KIP-421).

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use dohle_java_regex::JavaPattern;

use crate::dynamic_rules::is_secret_of_store;
use crate::encoding::{Contents, decode};
use crate::properties_file;
use crate::settings::{ConfigError, Settings};

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
/// The option in `KAFKA_OPTS` with which Kafka limits the classes of providers.
const ALLOWED_CLASSES: &str = "-Dorg.apache.kafka.automatic.config.providers=";

/// The files and variables that settings refer to.
pub trait ReferenceSource {
    /// Reads a file.
    ///
    /// # Errors
    /// If the file cannot be read.
    fn file(&self, path: &Path) -> std::io::Result<Vec<u8>>;

    /// Reads an environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

/// Why providers or references cannot be used. No message contains anything that was read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// The definition of a provider is incomplete, invalid or forbidden.
    #[error("{0}")]
    Provider(String),
    /// This dynamic setting would define or change a provider.
    #[error(
        "{0} may only repeat the settings file: define the provider there, and restart the broker"
    )]
    DynamicProvider(String),
    /// A reference leads nowhere, or is not allowed.
    #[error("{name}: {reason}")]
    Reference {
        /// The setting whose value has the reference.
        name: String,
        /// What is wrong with the reference.
        reason: String,
    },
}

/// What is wrong with one reference.
#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error(
        "among dynamic settings, only the passwords, keys and certificates of a listener's stores may have references"
    )]
    NotSecretOfStore,
    #[error(
        "dynamic settings may use the provider {0} only if the settings file limits it with allowed.paths or \
         allowlist.pattern"
    )]
    UnlimitedProvider(String),
    #[error(
        "the provider {0} is missing in config.providers, so the reference itself would be the password"
    )]
    UnlistedProvider(String),
    #[error("{0} is not within allowed.paths of its provider")]
    PathNotAllowed(PathBuf),
    #[error("cannot read {path}: {error}")]
    Unreadable {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("{0} is not UTF-8")]
    NotUtf8(PathBuf),
    #[error("the reference to {key} names no path")]
    NoPath { key: String },
    #[error("{path} has no {key}")]
    NoKey { path: String, key: String },
    #[error("{key} is not the name of a file in {path}")]
    NotFileName { path: String, key: String },
    #[error("a reference to a variable has no path, but this one has {0}")]
    VariableWithPath(String),
    #[error("the variable {0} does not match allowlist.pattern of its provider")]
    VariableNotAllowed(String),
    #[error("the environment variable {0} is not set")]
    VariableNotSet(String),
}

/// The providers that some settings name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Providers {
    by_name: BTreeMap<String, (Provider, Escape)>,
    /// The settings that begin with `config.providers.`.
    settings: BTreeMap<String, String>,
}

/// One of Kafka's providers.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Provider {
    /// `${name:/path/of/a.properties:key}`
    File { allowed: Option<Vec<PathBuf>> },
    /// `${name:/path/of/folder:file}`
    Directory { allowed: Option<Vec<PathBuf>> },
    /// `${name:VARIABLE}`
    Variable { allowed: Option<String> },
}

/// What a provider does to the texts that it resolves, according to `param.escape`. Kafka inserts them as they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escape {
    Nothing,
    /// The texts stand between quotes in a JAAS module, to which a password with a quote could otherwise add users.
    Jaas,
}

impl Escape {
    fn of(provider: &str, settings: &BTreeMap<String, String>) -> Result<Self, ReferenceError> {
        let name = format!("{PROVIDERS}.{provider}.param.escape");
        match settings.get(&name).map(|value| value.trim()) {
            None | Some("") => Ok(Self::Nothing),
            Some("jaas") => Ok(Self::Jaas),
            Some(other) => Err(ReferenceError::Provider(format!(
                "{name}={other} is not supported: use jaas"
            ))),
        }
    }

    pub(crate) fn apply(self, text: String) -> String {
        match self {
            Self::Nothing => text,
            // The brace would look like a reference that has not been resolved.
            Self::Jaas => text
                .replace('\\', r"\\")
                .replace('"', "\\\"")
                .replace('\'', r"\'")
                .replace('{', r"\{"),
        }
    }
}

/// A reference within a value.
#[derive(Debug, PartialEq, Eq)]
struct Reference<'a> {
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

/// What a reference would read.
pub(crate) enum Place<'a> {
    File(PathBuf),
    Variable(&'a str),
}

impl Settings {
    /// Replaces the references in all values, once: resolved values are not searched again. References to providers
    /// without a name in `config.providers` stay, as in Kafka. One that leads nowhere is an error, which is
    /// reported when the settings are resolved.
    pub fn resolve_references(&mut self, source: &dyn ReferenceSource) {
        let Some(origin) = self.get(PROVIDERS).map(|setting| setting.origin.clone()) else {
            return;
        };

        match Providers::new(
            self.iter()
                .map(|(name, setting)| (name, setting.value.as_str())),
            source,
        ) {
            Ok(providers) => self.providers = providers,
            Err(error) => self.errors.push((
                PROVIDERS.to_owned(),
                ConfigError::new(origin, error.to_string()),
            )),
        }

        // The classes and parameters of providers are not settings of the node.
        self.entries.retain(|name, _| !is_detail(name));

        let mut errors = Vec::new();
        for (name, setting) in &mut self.entries {
            match self.providers.resolve(name, &setting.value, source) {
                Ok(Some(value)) => value.trim().clone_into(&mut setting.value),
                Ok(None) => {}
                Err(error) => errors.push((
                    name.clone(),
                    ConfigError::new(setting.origin.clone(), error.to_string()),
                )),
            }
        }

        self.errors.append(&mut errors);
    }
}

impl Providers {
    /// Reads `config.providers` and its details from settings, given by name and value.
    ///
    /// # Errors
    /// If a provider has no class, one that is not supported or that `KAFKA_OPTS` forbids, or an invalid parameter.
    pub fn new<'a>(
        settings: impl Iterator<Item = (&'a str, &'a str)>,
        source: &dyn ReferenceSource,
    ) -> Result<Self, ReferenceError> {
        let own = settings.filter(|(name, _)| *name == PROVIDERS || is_detail(name));
        let mut settings: BTreeMap<_, _> = own
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let names = settings.remove(PROVIDERS).unwrap_or_default();
        let options = source.variable("KAFKA_OPTS").unwrap_or_default();
        let classes = options
            .split_whitespace()
            .rev()
            .find_map(|option| option.strip_prefix(ALLOWED_CLASSES));
        let by_name = entries(&names).map(|name| {
            Ok((
                name.to_owned(),
                (
                    provider(name, &settings, classes)?,
                    Escape::of(name, &settings)?,
                ),
            ))
        });

        Ok(Self {
            by_name: by_name.collect::<Result<_, ReferenceError>>()?,
            settings,
        })
    }

    /// The value of the setting `name` with its references replaced, or `None` if it has none to these providers.
    /// Blocks.
    ///
    /// # Errors
    /// If a reference leads nowhere or out of its provider's allowlist, or if a JAAS line refers to a provider that has
    /// a class but is not listed. The text contains nothing that was read.
    pub fn resolve(
        &self,
        name: &str,
        value: &str,
        source: &dyn ReferenceSource,
    ) -> Result<Option<String>, ReferenceError> {
        replace(name, value, |reference| {
            let Some((provider, escape)) = self.by_name.get(reference.provider) else {
                let has_class = self
                    .settings
                    .contains_key(&format!("{PROVIDERS}.{}.class", reference.provider));
                if has_class && name.ends_with("sasl.jaas.config") {
                    return Err(LookupError::UnlistedProvider(reference.provider.to_owned()));
                }

                return Ok(None);
            };

            Ok(Some(escape.apply(provider.resolve(reference, source)?)))
        })
    }

    /// Adds Kafka's providers as `file`, `directory` and `env`, unless these names are taken. They have no limits.
    pub(crate) fn with_usual_names(mut self) -> Self {
        for (name, provider) in [
            ("file", Provider::File { allowed: None }),
            ("directory", Provider::Directory { allowed: None }),
            ("env", Provider::Variable { allowed: None }),
        ] {
            self.by_name
                .entry(name.to_owned())
                .or_insert((provider, Escape::Nothing));
        }

        self
    }

    /// Resolves a value that is a single reference, if `permit` accepts its place. Nothing is escaped. Blocks.
    pub(crate) fn resolve_permitted(
        &self,
        value: &str,
        source: &dyn ReferenceSource,
        permit: impl Fn(Place<'_>) -> Result<(), String>,
    ) -> Result<String, String> {
        let reference = single_reference(value).ok_or("it is not a reference")?;
        let Some((provider, _)) = self.by_name.get(reference.provider) else {
            return Err(format!(
                "the provider {} is missing in {PROVIDERS} of the broker",
                reference.provider
            ));
        };

        permit(match provider {
            Provider::File { .. } => Place::File(reference.path.into()),
            Provider::Directory { .. } => {
                Place::File(Path::new(reference.path).join(reference.key))
            }
            Provider::Variable { .. } => Place::Variable(reference.key),
        })?;

        provider
            .resolve(&reference, source)
            .map_err(|error| error.to_string())
    }

    /// Checks a dynamic setting. A client has written it, and must neither choose which files and variables a node may
    /// read, nor see their content.
    pub(crate) fn check_dynamic(&self, name: &str, value: &str) -> Result<(), ReferenceError> {
        let is_new = match name {
            PROVIDERS => entries(value).any(|name| !self.by_name.contains_key(name)),
            _ => {
                is_detail(name)
                    && self
                        .settings
                        .get(name)
                        .is_none_or(|known| known != value.trim())
            }
        };

        if is_new {
            return Err(ReferenceError::DynamicProvider(name.to_owned()));
        }

        let check = |reference: &Reference<'_>| match self
            .by_name
            .get(reference.provider)
            .map(|it| &it.0)
        {
            None => Ok(None),
            Some(_) if !is_secret_of_store(name) => Err(LookupError::NotSecretOfStore),
            Some(
                Provider::File { allowed: None }
                | Provider::Directory { allowed: None }
                | Provider::Variable { allowed: None },
            ) => Err(LookupError::UnlimitedProvider(
                reference.provider.to_owned(),
            )),
            Some(_) => Ok(None),
        };

        replace(name, value, check).map(drop)
    }
}

/// Whether a setting is the class or a parameter of a provider.
pub(crate) fn is_detail(name: &str) -> bool {
    name.strip_prefix(PROVIDERS)
        .is_some_and(|rest| rest.starts_with('.'))
}

pub(crate) fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}

/// Creates a provider. `classes` lists the allowed classes, unless all are allowed.
fn provider(
    name: &str,
    settings: &BTreeMap<String, String>,
    classes: Option<&str>,
) -> Result<Provider, ReferenceError> {
    let get = |end: &str| {
        settings
            .get(&format!("{PROVIDERS}.{name}.{end}"))
            .filter(|value| !value.is_empty())
    };
    let class = get("class").ok_or_else(|| {
        ReferenceError::Provider(format!(
            "{PROVIDERS} names {name}, but {PROVIDERS}.{name}.class is not set"
        ))
    })?;

    if classes
        .is_some_and(|classes| !entries(classes.trim_matches('"')).any(|allowed| allowed == class))
    {
        return Err(ReferenceError::Provider(format!(
            "{class} is not allowed: add it to {ALLOWED_CLASSES} in KAFKA_OPTS"
        )));
    }

    let paths = || -> Result<Option<Vec<PathBuf>>, ReferenceError> {
        let Some(paths) = get("param.allowed.paths") else {
            return Ok(None);
        };

        let absolute = |path: &str| {
            let path = PathBuf::from(path.trim());
            let is_absolute = path.is_absolute();
            is_absolute.then(|| normal(&path)).ok_or_else(|| {
                ReferenceError::Provider(format!("Path {} is not absolute", path.display()))
            })
        };

        paths
            .split(',')
            .map(absolute)
            .collect::<Result<_, _>>()
            .map(Some)
    };

    match class.strip_prefix(PACKAGE) {
        Some("FileConfigProvider") => Ok(Provider::File { allowed: paths()? }),
        Some("DirectoryConfigProvider") => Ok(Provider::Directory { allowed: paths()? }),
        Some("EnvVarConfigProvider") => {
            let allowed = get("param.allowlist.pattern").map(|it| it.to_string());
            let compiled = allowed.as_deref().map(JavaPattern::stored).transpose();
            compiled.map_err(|error| {
                ReferenceError::Provider(format!(
                    "{PROVIDERS}.{name}.param.allowlist.pattern: {error}"
                ))
            })?;

            Ok(Provider::Variable { allowed })
        }
        _ => Err(ReferenceError::Provider(format!(
            "{PROVIDERS}.{name}.class={class} is not supported: use FileConfigProvider, DirectoryConfigProvider or \
             EnvVarConfigProvider in {}",
            PACKAGE.trim_end_matches('.')
        ))),
    }
}

/// The path without `.` and `..`, which could lead out of an allowed one.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = normal.pop(),
            other => normal.push(other),
        }
    }

    normal
}

/// The value of the setting `name` with those references replaced for which `resolve` has a text, or `None` if there
/// are none.
fn replace(
    name: &str,
    value: &str,
    resolve: impl Fn(&Reference<'_>) -> Result<Option<String>, LookupError>,
) -> Result<Option<String>, ReferenceError> {
    let mut replaced = String::new();
    let mut rest = value;
    let mut is_changed = false;
    while let Some(start) = rest.find("${") {
        let (before, from) = rest.split_at(start);
        replaced.push_str(before);

        let inner = from.find('}').map(|end| (&from[2..end], &from[end + 1..]));
        let Some((reference, after)) =
            inner.and_then(|(inner, after)| Some((parse(inner)?, after)))
        else {
            replaced.push_str("${");
            rest = &from[2..];
            continue;
        };

        let text = resolve(&reference).map_err(|error| ReferenceError::Reference {
            name: name.to_owned(),
            reason: error.to_string(),
        })?;
        match text {
            Some(text) => {
                replaced.push_str(&text);
                is_changed = true;
            }
            None => replaced.push_str(&from[..from.len() - after.len()]),
        }

        rest = after;
    }

    replaced.push_str(rest);
    Ok(is_changed.then_some(replaced))
}

/// Whether a value is a reference and nothing else.
pub(crate) fn is_reference(value: &str) -> bool {
    single_reference(value).is_some()
}

fn single_reference(value: &str) -> Option<Reference<'_>> {
    parse(
        value
            .strip_prefix("${")?
            .strip_suffix('}')
            .filter(|inner| !inner.contains('}'))?,
    )
}

/// Reads `provider:path:key` or `provider:key`.
fn parse(inner: &str) -> Option<Reference<'_>> {
    let (provider, rest) = inner.split_once(':')?;
    let (path, key) = rest.split_once(':').unwrap_or(("", rest));
    Some(Reference {
        provider,
        path,
        key,
    })
}

impl Provider {
    fn resolve(
        &self,
        reference: &Reference<'_>,
        source: &dyn ReferenceSource,
    ) -> Result<String, LookupError> {
        let Reference { path, key, .. } = *reference;
        let read = |path: &Path, allowed: &Option<Vec<PathBuf>>| {
            let path = normal(path);
            if allowed
                .as_ref()
                .is_some_and(|allowed| !allowed.iter().any(|allowed| path.starts_with(allowed)))
            {
                return Err(LookupError::PathNotAllowed(path));
            }

            let bytes = source
                .file(&path)
                .map_err(|error| LookupError::Unreadable {
                    path: path.clone(),
                    error,
                })?;

            match decode(&bytes) {
                Ok(Contents::Unicode(text)) => Ok(text),
                _ => String::from_utf8(bytes).map_err(|_| LookupError::NotUtf8(path)),
            }
        };

        match self {
            Self::File { .. } | Self::Directory { .. } if path.is_empty() => {
                Err(LookupError::NoPath {
                    key: key.to_owned(),
                })
            }
            Self::File { allowed } => {
                let text = read(Path::new(path), allowed)?;
                let entries = properties_file::parse_text(&text).into_iter();
                let found = entries.rev().find(|entry| entry.key == key);
                found
                    .map(|entry| entry.value)
                    .ok_or_else(|| LookupError::NoKey {
                        path: path.to_owned(),
                        key: key.to_owned(),
                    })
            }
            Self::Directory { .. } if key.contains('/') || key == ".." => {
                Err(LookupError::NotFileName {
                    path: path.to_owned(),
                    key: key.to_owned(),
                })
            }
            Self::Directory { allowed } => read(&Path::new(path).join(key), allowed),
            Self::Variable { .. } if !path.is_empty() => {
                Err(LookupError::VariableWithPath(path.to_owned()))
            }
            Self::Variable { allowed } => {
                let matches = |pattern| {
                    JavaPattern::stored(pattern).is_ok_and(|it| it.matches_whole(key) == Some(true))
                };
                let is_allowed = allowed.as_deref().is_none_or(matches);
                let value = is_allowed
                    .then(|| source.variable(key))
                    .ok_or_else(|| LookupError::VariableNotAllowed(key.to_owned()))?;
                value.ok_or_else(|| LookupError::VariableNotSet(key.to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DynamicLayers, Layer, ServerConfig, Settings, validate_dynamic_settings};

    /// A folder with two files, and a variable.
    struct Secrets;

    impl ReferenceSource for Secrets {
        fn file(&self, path: &Path) -> std::io::Result<Vec<u8>> {
            match path.to_str() {
                Some("/s/a.properties") => Ok(b"rack=old\nrack = r ${env:RACK}\n".to_vec()),
                Some("/s/rack") => Ok(b"from a folder\n".to_vec()),
                _ => Err(std::io::ErrorKind::NotFound.into()),
            }
        }

        fn variable(&self, name: &str) -> Option<String> {
            (name == "RACK").then(|| "from a variable".to_owned())
        }
    }

    fn resolve(rack: &str, more: &str) -> Result<ServerConfig, String> {
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\nlisteners=PLAINTEXT://:1,C://:2\n\
             log.dirs=/data\ncontroller.quorum.voters=1@localhost:2\nconfig.providers=file,dir,env\nconfig.providers.file.class={PACKAGE}FileConfigProvider\n\
             config.providers.dir.class={PACKAGE}DirectoryConfigProvider\n\
             config.providers.env.class={PACKAGE}EnvVarConfigProvider\nbroker.rack={rack}\n{more}\n"
        );

        let mut settings = Settings::from_properties("s", text.as_bytes()).unwrap();
        settings.resolve_references(&Secrets);

        let (config, warnings) =
            ServerConfig::resolve(&settings).map_err(|errors| errors.to_string())?;
        let is_kept = config
            .broker_rack
            .as_ref()
            .is_some_and(|rack| rack.contains("${"));
        assert_eq!(warnings.len(), usize::from(is_kept), "{warnings:?}");

        Ok(config)
    }

    #[test]
    fn references_are_replaced_once() {
        for (rack, expected) in [
            (
                "a-${env:RACK}-b-${dir:/s:rack}",
                "a-from a variable-b-from a folder",
            ),
            ("${file:/s/a.properties:rack}", "r ${env:RACK}"),
            ("${other:x:y}", "${other:x:y}"),
            ("$1 ${", "$1 ${"),
        ] {
            let config = resolve(rack, "").unwrap_or_else(|error| panic!("{rack}: {error}"));
            assert_eq!(config.broker_rack.as_deref(), Some(expected), "{rack}");
        }
    }

    #[test]
    fn reference_to_a_provider_that_is_not_listed_is_no_password() {
        let class = format!("{PACKAGE}DirectoryConfigProvider");
        let providers = Providers::new(
            [("config.providers.jaas.class", &*class)].into_iter(),
            &Secrets,
        )
        .unwrap();
        let resolve =
            |value| providers.resolve("listener.name.c.plain.sasl.jaas.config", value, &Secrets);
        let error = resolve("user_admin=\"${jaas:/s:rack}\"")
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("the provider jaas is missing in config.providers"),
            "{error}"
        );

        resolve("user_admin=\"${other:/s:rack}\"").unwrap();
    }

    const PASSWORD: &str = "listener.name.c.ssl.key.password";

    fn one(name: &str, value: &str) -> BTreeMap<String, String> {
        BTreeMap::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn clients_neither_define_providers_nor_see_their_values() {
        let file = resolve("x", "config.providers.dir.param.allowed.paths=/s").unwrap();
        let validate =
            |name, value| validate_dynamic_settings(&file, Layer::Broker, &one(name, value));
        for (name, value, cause) in [
            ("config.providers", "dir,mine", "may only repeat"),
            (
                "config.providers.dir.param.allowed.paths",
                "/",
                "may only repeat",
            ),
            (
                "listener.name.c.ssl.keystore.type",
                "${dir:/s:rack}",
                "only the passwords",
            ),
            ("log.retention.ms", "${dir:/s:rack}", "only the passwords"),
            (
                PASSWORD,
                "${env:RACK}",
                "only if the settings file limits it",
            ),
        ] {
            let error = validate(name, value).unwrap_err().to_string();
            assert!(error.contains(cause), "{name}={value}: {error}");
        }

        validate("config.providers", "dir").unwrap();
        validate("config.providers.dir.param.allowed.paths", "/s").unwrap();
        validate(PASSWORD, "${dir:/s:rack}").unwrap();
    }

    /// A controller stores settings that no broker has checked.
    #[test]
    fn stored_references_stay_within_the_allowlists_of_the_file() {
        let file = resolve("x", "config.providers.dir.param.allowed.paths=/s/rack").unwrap();
        let password = |value| {
            let mut stored = one(PASSWORD, value);
            stored.extend(one("config.providers.dir.param.allowed.paths", "/"));

            let (config, _) = file
                .with_layers(&DynamicLayers::of_stored(BTreeMap::new(), stored).0)
                .unwrap();
            config.secret_of_listener("C", "ssl.key.password", &Secrets)
        };

        assert_eq!(
            password("${dir:/s:rack}"),
            Ok(Some("from a folder".to_owned()))
        );
        assert!(
            password("${dir:/s:a.properties}")
                .unwrap_err()
                .to_string()
                .contains("not within allowed.paths")
        );
        assert!(
            password("${file:/s/a.properties:rack}")
                .unwrap_err()
                .to_string()
                .contains("limits it")
        );
    }

    #[test]
    fn option_of_the_jvm_limits_the_classes() {
        let class = format!("{PACKAGE}FileConfigProvider");
        let settings = one("config.providers.file.class", &class);
        provider("file", &settings, Some(&format!("x.Y,{class}"))).unwrap();
        assert!(
            provider("file", &settings, Some("none"))
                .unwrap_err()
                .to_string()
                .contains("is not allowed")
        );
    }

    #[test]
    fn references_that_lead_nowhere_are_named() {
        for (rack, more, cause) in [
            (
                "${env:NONE}",
                "",
                "s:11: broker.rack: the environment variable NONE is not set",
            ),
            (
                "${env:RACK}",
                "config.providers.env.param.allowlist.pattern=A|B",
                "RACK does not match allowlist.pattern",
            ),
            ("${file:/s/a.properties:x}", "", "/s/a.properties has no x"),
            ("${file:/s/none:x}", "", "cannot read /s/none: "),
            ("${file:x}", "", "the reference to x names no path"),
            (
                "${dir:/s/../s:rack}",
                "config.providers.dir.param.allowed.paths=/t",
                "/s/rack is not within allowed.paths",
            ),
            ("${dir:/t:../s/rack}", "", "is not the name of a file in /t"),
            (
                "x",
                "config.providers.env.class=x.Vault",
                "config.providers.env.class=x.Vault is not supported",
            ),
            (
                "x",
                "config.providers=vault",
                "config.providers.vault.class is not set",
            ),
            (
                "x",
                "config.providers.dir.param.allowed.paths=t",
                "Path t is not absolute",
            ),
            (
                "x",
                "config.providers.dir.param.escape=json",
                "param.escape=json is not supported",
            ),
        ] {
            let error = resolve(rack, more).unwrap_err();
            assert!(error.contains(cause), "{rack}: {error}");
        }
    }
}
