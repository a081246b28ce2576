//! The commands of the shell. As in Kafka, they report mistakes on standard output and do not fail.

use std::io::{Result, Write};

use super::tree::Node;

pub(super) const HELP: &str = "\
Commands of the shell; paths may contain * and ?:
  ls [PATH...]     List directories
  cat PATH...      Show files
  tree PATH...     Show directories with all their content
  find [PATH...]   List all paths below directories
  cd [PATH], pwd   Change or show the current directory
  history          Show the commands so far
  help, exit";

pub(super) struct Shell<'a> {
    root: &'a Node,
    directory: String,
    history: Vec<String>,
}

impl<'a> Shell<'a> {
    pub(super) fn new(root: &'a Node) -> Self {
        Self {
            root,
            directory: "/".to_owned(),
            history: Vec::new(),
        }
    }

    pub(super) fn run(&mut self, words: &[String], out: &mut dyn Write) -> Result<()> {
        let Some((command, given)) = words.split_first() else {
            return Ok(());
        };

        self.history.push(words.join(" "));

        let here = [".".to_owned()];
        let paths = if given.is_empty() { &here } else { given };

        match command.as_str() {
            "ls" => self.list(paths, out),
            "cat" | "tree" | "find" => paths
                .iter()
                .try_for_each(|path| self.show(command, path, out)),
            "cd" => self.enter(given.first().map_or("/", String::as_str), out),
            "pwd" => writeln!(out, "{}", self.directory),
            "history" => (0..)
                .zip(&self.history)
                .try_for_each(|(number, line)| writeln!(out, "{number:5}  {line}")),
            "help" | "man" => writeln!(out, "{HELP}"),
            _ => writeln!(out, "invalid choice: '{command}'\n{HELP}"),
        }
    }

    fn matching(&self, path: &str) -> Vec<(Vec<&'a str>, &'a Node)> {
        self.root.matching(&format!(
            "{}/{path}",
            if path.starts_with('/') {
                ""
            } else {
                &self.directory
            }
        ))
    }

    fn enter(&mut self, path: &str, out: &mut dyn Write) -> Result<()> {
        match self.matching(path).pop() {
            Some((names, Node::Directory(_))) => self.directory = format!("/{}", names.join("/")),
            Some(_) => writeln!(out, "cd: {path}: not a directory.")?,
            None => writeln!(out, "cd: {path}: no such directory.")?,
        }

        Ok(())
    }

    fn show(&self, command: &str, path: &str, out: &mut dyn Write) -> Result<()> {
        let found = self.matching(path);
        if found.is_empty() {
            writeln!(
                out,
                "{command}: {path}: {} such file or directory.",
                if command == "find" { "no" } else { "No" }
            )?;
        }

        found
            .into_iter()
            .try_for_each(|(_, node)| match (command, node) {
                ("find", _) => write_paths(path, node, out),
                ("cat", Node::Directory(_)) => writeln!(out, "cat: {path}: Is a directory"),
                _ => write_content(node, 0, out),
            })
    }

    fn list(&self, paths: &[String], out: &mut dyn Write) -> Result<()> {
        let mut all = Vec::new();
        for path in paths {
            let found = self.matching(path);
            if found.is_empty() {
                writeln!(out, "ls: {path}: no such file or directory.")?;
            }

            all.extend(
                found
                    .into_iter()
                    .map(|(mut names, node)| (names.pop().unwrap_or("/"), node)),
            );
        }

        all.sort_by_key(|(_, node)| matches!(node, Node::Directory(_)));

        for (at, (name, node)) in all.iter().enumerate() {
            match node {
                Node::Text(_) => writeln!(out, "{name}")?,
                Node::Directory(children) if all.len() == 1 || children.is_empty() => {}
                Node::Directory(_) => writeln!(out, "{}{name}:", if at == 0 { "" } else { "\n" })?,
            }

            node.children()
                .try_for_each(|(name, _)| writeln!(out, "{name}"))?;
        }

        Ok(())
    }
}

fn write_paths(path: &str, node: &Node, out: &mut dyn Write) -> Result<()> {
    writeln!(out, "{path}")?;

    node.children().try_for_each(|(name, child)| {
        write_paths(
            &format!("{}/{name}", path.trim_end_matches('/')),
            child,
            out,
        )
    })
}

fn write_content(node: &Node, indent: usize, out: &mut dyn Write) -> Result<()> {
    if let Node::Text(text) = node {
        writeln!(out, "{:indent$}{text}", "")?;
    }

    for (name, child) in node.children() {
        writeln!(out, "{:indent$}{name}:", "")?;
        write_content(child, indent + 2, out)?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_relative_to_the_current_directory() {
        let root = Node::directory([
            ("a", Node::directory([("x", Node::text(1))])),
            ("b", Node::text(2)),
        ]);
        let mut shell = Shell::new(&root);
        let mut out = Vec::new();
        for line in ["cd a", "pwd", "cat x ../b /?/*", "cd x", "cd y", "cd", "ls"] {
            shell.run(&shlex::split(line).unwrap(), &mut out).unwrap();
        }

        assert_eq!(
            String::from_utf8(out).unwrap(),
            "/a\n1\n2\n1\ncd: x: not a directory.\ncd: y: no such directory.\na\nb\n"
        );
    }
}
