//! A Kerberos realm with MIT's KDC on the loopback address. Its programs use neither the machine's configuration nor
//! DNS.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::ports::free_port;
use crate::process::{Running, run_to_end};
use crate::requirement::Missing;

/// The name of the realm.
pub const REALM: &str = "DOHLE.TEST";
/// Where Debian has the KDC's programs. Only root's `PATH` includes it.
const SERVER_PROGRAMS: &str = "/usr/sbin";

/// A running KDC, which ends when this is dropped.
pub struct Kdc {
    files: Files,
    process: Running,
}

/// The folder with the configuration, the database, the keytabs and the ticket caches.
struct Files(PathBuf);

impl Files {
    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        vec![
            ("KRB5_CONFIG", self.path("krb5.conf")),
            ("KRB5_KDC_PROFILE", self.path("kdc.conf")),
            ("KRB5CCNAME", self.path("default.cache")),
            ("KRB5_KTNAME", self.path("default.keytab")),
            ("KRB5_CLIENT_KTNAME", self.path("default-client.keytab")),
            ("KRB5RCACHEDIR", self.path("")),
        ]
    }

    fn server_program(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(Path::new(SERVER_PROGRAMS).join(name));
        command.envs(self.variables()).args(arguments);
        command
    }
}

impl Kdc {
    /// Checks that the KDC's programs are installed.
    ///
    /// # Errors
    /// They are not.
    pub fn requirement() -> Result<(), Missing> {
        match ["krb5kdc", "kadmin.local"]
            .iter()
            .all(|name| Path::new(SERVER_PROGRAMS).join(name).exists())
        {
            true => Ok(()),
            false => Err(Missing(
                "MIT's KDC (scripts/setup kerberos), needed by the tests of Kerberos".to_owned(),
            )),
        }
    }

    /// Creates a realm in `folder`, and starts its KDC.
    ///
    /// # Errors
    /// One of its programs fails.
    pub fn start(folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;

        let files = Files(folder.to_owned());
        let address = format!("127.0.0.1:{}", free_port());
        let clients = format!(
            "[libdefaults]\ndefault_realm = {REALM}\ndns_lookup_kdc = false\ndns_lookup_realm = false\ndns_uri_lookup = false\n\
             dns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\nudp_preference_limit = 1\n\
             [realms]\n{REALM} = {{\nkdc = {address}\n}}\n"
        );

        let server = format!(
            "[kdcdefaults]\nkdc_listen = \"\"\nkdc_tcp_listen = {address}\n[logging]\nkdc = STDERR\ndefault = STDERR\n\
             [realms]\n{REALM} = {{\ndatabase_name = {}\nkey_stash_file = {}\n}}\n",
            files.path("database"),
            files.path("stash")
        );

        fs::write(files.path("krb5.conf"), clients)?;
        fs::write(files.path("kdc.conf"), server)?;
        run_to_end(files.server_program("kdb5_util", &["create", "-s", "-W", "-P", "master"]))?;

        let mut process = Running::start("krb5kdc", files.server_program("krb5kdc", &["-n"]))?;
        process.wait_until_listening(&address)?;
        Ok(Self { files, process })
    }

    /// The path of a file in the realm's folder, such as `krb5.conf`.
    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.files.path(name)
    }

    /// The environment variables that confine a program to this realm.
    #[must_use]
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        self.files.variables()
    }

    /// Creates a principal whose tickets last `lifetime_s` seconds, with a key of this type in its
    /// [keytab](Self::keytab).
    ///
    /// # Errors
    /// `kadmin.local` fails.
    pub fn add(&self, principal: &str, encryption_type: &str, lifetime_s: u32) -> Result<()> {
        let lifetime = format!("{lifetime_s} seconds");
        let arguments = [
            "addprinc",
            "-nokey",
            "+requires_preauth",
            "-maxlife",
            &lifetime,
            principal,
        ];

        run_to_end(self.files.server_program("kadmin.local", &arguments))?;
        self.replace_key(principal, encryption_type, &self.keytab(principal))
    }

    /// Gives a principal a new key, and adds that to a keytab.
    ///
    /// # Errors
    /// `kadmin.local` fails.
    pub fn replace_key(&self, principal: &str, encryption_type: &str, keytab: &str) -> Result<()> {
        run_to_end(self.files.server_program(
            "kadmin.local",
            &["ktadd", "-k", keytab, "-e", encryption_type, principal],
        ))
    }

    /// The path of the keytab of a principal.
    #[must_use]
    pub fn keytab(&self, principal: &str) -> String {
        self.path(&format!("{}.keytab", principal.replace('/', "-")))
    }

    /// Puts a new ticket of a principal into the default ticket cache.
    ///
    /// # Errors
    /// `kinit` fails.
    pub fn kinit(&self, principal: &str) -> Result<()> {
        let mut command = Command::new("kinit");
        command
            .envs(self.variables())
            .args(["-k", "-t", &self.keytab(principal), principal]);
        run_to_end(command)
    }

    /// The number of ticket-granting tickets that a principal has received.
    #[must_use]
    pub fn logins_of(&self, principal: &str) -> usize {
        let client = format!(" {principal}@{REALM} for krbtgt/");
        self.process
            .errors()
            .iter()
            .filter(|line| line.contains("ISSUE") && line.contains(&client))
            .count()
    }

    /// The number of wrong keys that the KDC has been shown.
    #[must_use]
    pub fn wrong_keys(&self) -> usize {
        self.process
            .errors()
            .iter()
            .filter(|line| line.contains("PREAUTH_FAILED"))
            .count()
    }

    /// Kills the KDC.
    pub fn kill(&mut self) {
        self.process.kill();
    }
}
