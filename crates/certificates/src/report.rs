//! The report of a run.

use std::io::{self, Write};
use std::path::Path;

use crate::authority::Authority;
use crate::certificate::day;
use crate::members::{Kind, Member};
use crate::updater::{Change, MemberState};

/// The result of a run.
pub(crate) struct Report<'a> {
    pub(crate) folder: &'a Path,
    pub(crate) authority: &'a Authority,
    /// Whether this run has made the authority.
    pub(crate) is_new: bool,
    pub(crate) states: &'a [(Member, MemberState)],
    pub(crate) days: u32,
    pub(crate) now_s: i64,
}

impl Report<'_> {
    /// Lists the certificates, followed by the settings of nodes that have changed.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let names = self
            .states
            .iter()
            .map(|(member, _)| member.name.chars().count());
        let width = names.max().unwrap_or_default().max("CA".len());
        let end_s = self.authority.expiry_s();
        let change = if self.is_new { "new" } else { "kept" };

        writeln!(out, "Certificates in {}:", self.folder.display())?;
        writeln!(
            out,
            "  {:width$}  valid until {}, {change}",
            "CA",
            day(end_s)
        )?;

        for (member, states) in self.states {
            writeln!(
                out,
                "  {:width$}  valid until {}, {}",
                member.name,
                day(states.end_s),
                states.change
            )?;
        }

        if self.is_new {
            let key = self.folder.join("ca/ca.key");
            writeln!(
                out,
                "\nBack up {}, and copy it to no node: it can sign a certificate for any name.",
                key.display()
            )?;
        }

        if self.authority.shortens(self.now_s, self.days) {
            writeln!(
                out,
                "\nThe CA expires on {}, and all certificates with it: replace it in time.",
                day(end_s)
            )?;
        }

        for (member, states) in self.states {
            if let Some(settings) = &states.settings {
                let path = self.folder.join(&member.name).join("tls.properties");
                write!(
                    out,
                    "\nFor server.properties of {}, also in {}:\n\n{settings}",
                    member.name,
                    path.display()
                )?;
            }
        }

        let user = self
            .states
            .iter()
            .find(|(member, _)| member.kind == Kind::User);
        let node = self
            .states
            .iter()
            .find(|(member, _)| member.kind == Kind::Node);
        if self.is_new
            && let (Some((user, _)), Some((node, _))) = (user, node)
        {
            let settings = self.folder.join(&user.name).join("client.properties");
            writeln!(out, "\nTo connect as {}:\n", user.name)?;

            let host = if node.name.contains(':') {
                format!("[{}]", node.name)
            } else {
                node.name.clone()
            };
            writeln!(
                out,
                "kafka-topics --bootstrap-server {host}:9092 --command-config {} --list",
                settings.display()
            )?;
        }

        Ok(())
    }
}

/// Lists what a run would do with each certificate.
pub(crate) fn write_preview(changes: &[(&str, Change)], out: &mut dyn Write) -> io::Result<()> {
    changes
        .iter()
        .try_for_each(|(name, change)| writeln!(out, "{name}: would be {change}"))?;
    writeln!(out, "Nothing was changed.")
}
