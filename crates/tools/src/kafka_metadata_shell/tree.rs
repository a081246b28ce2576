//! A tree of directories and texts, and paths with wildcards in it.

use std::collections::BTreeMap;

use glob::Pattern;

#[derive(Clone, Debug)]
pub(super) enum Node {
    Text(String),
    Directory(BTreeMap<String, Node>),
}

impl Node {
    pub(super) fn text(content: impl ToString) -> Self {
        Self::Text(content.to_string())
    }

    pub(super) fn directory(children: impl IntoIterator<Item = (impl ToString, Self)>) -> Self {
        // `collect` would compile a sorting algorithm for each caller.
        let mut by_name = BTreeMap::new();
        by_name.extend(
            children
                .into_iter()
                .map(|(name, node)| (name.to_string(), node)),
        );

        Self::Directory(by_name)
    }

    /// The children, in the order of their names. A text has none.
    pub(super) fn children(&self) -> impl Iterator<Item = (&String, &Self)> {
        let children = if let Self::Directory(children) = self {
            Some(children)
        } else {
            None
        };
        children.into_iter().flatten()
    }

    /// The nodes that match a path below this one, each after the names that lead to it.
    pub(super) fn matching(&self, path: &str) -> Vec<(Vec<&str>, &Self)> {
        let mut steps = Vec::new();
        for step in path.split('/') {
            match step {
                "" | "." => {}
                ".." => {
                    steps.pop();
                }
                _ => steps.push(step),
            }
        }

        let mut found = vec![(Vec::new(), self)];
        for step in steps {
            let pattern = Pattern::new(step);
            let matches = |name: &str| {
                name == step || pattern.as_ref().is_ok_and(|pattern| pattern.matches(name))
            };
            for (names, node) in std::mem::take(&mut found) {
                let children = node.children().filter(|(name, _)| matches(name));
                found.extend(
                    children.map(|(name, child)| ([&names[..], &[name.as_str()]].concat(), child)),
                );
            }
        }

        found
    }
}
