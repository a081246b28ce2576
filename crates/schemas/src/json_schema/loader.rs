//! Makes a model of a document and its references: finds the subschemas, and the target of each `$ref`.
//!
//! All documents are read first, because a `$ref` may name an `$id` or an anchor that comes later. The targets are then
//! looked up in a loop, so a chain of references takes no stack.

use std::collections::HashMap;

use super::address::{self, Token};
use super::model::{FALSE, Link, LinkId, Model, Node, NodeId, TRUE};
use crate::json::Json;
use crate::limits::{DECLARATIONS_MAX, NAME_BYTES_MAX};
use crate::{SchemaError, Strictness};

/// An edition of the specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

/// What a subschema takes over from those around it.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    pub(super) draft: Draft,
    pub(super) strictness: Strictness,
    /// The position in [`Loader::resources`].
    resource: usize,
}

/// A document, or a subschema with an address of its own.
struct Resource<'a> {
    root: &'a Json,
    address: String,
    scope: Scope,
}

/// A reference whose target is not looked up yet.
#[derive(Clone, Copy)]
struct OpenLink<'a> {
    address: &'a str,
    scope: Scope,
    is_dynamic: bool,
}

#[derive(Default)]
pub(super) struct Loader<'a> {
    nodes: HashMap<Node, NodeId>,
    /// The values that were read as subschemas, by their place in memory.
    loaded: HashMap<*const Json, NodeId>,
    resources: Vec<Resource<'a>>,
    resources_by_address: HashMap<String, usize>,
    resources_by_name: HashMap<&'a str, usize>,
    anchors: HashMap<(usize, &'a str), &'a Json>,
    /// How often each dynamic anchor is defined. `$recursiveAnchor` has the empty name.
    dynamic_anchors: HashMap<&'a str, usize>,
    links: Vec<OpenLink<'a>>,
    link_ids: HashMap<(usize, &'a str, bool), LinkId>,
    /// The members of the objects that pointers have passed. A search for each pointer would take quadratic time.
    members: HashMap<*const Json, HashMap<&'a str, &'a Json>>,
    /// The way to the value that is being read.
    pub(super) path: Vec<Token<'a>>,
    pub(super) definitions: Definitions,
}

/// Which members of `definitions` and `$defs` are read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Definitions {
    #[default]
    All,
    /// Only the targets of references. They cannot be named by an `$id` or an anchor within another definition.
    Used,
}

/// Reads `document`. Its references are in a registry already, so they are read as stored schemas.
pub(super) fn load(
    document: &Json,
    references: &[(&str, Json)],
    strictness: Strictness,
) -> Result<Model, SchemaError> {
    match read(document, references, strictness, Definitions::All) {
        // Confluent's registry never looks at a definition that nothing uses.
        Err(SchemaError::Invalid(_)) if strictness != Strictness::Stored => {
            read(document, references, Strictness::New, Definitions::Used)?;
            read(document, references, Strictness::Stored, Definitions::All)
        }
        result => result,
    }
}

fn read(
    document: &Json,
    references: &[(&str, Json)],
    strictness: Strictness,
    definitions: Definitions,
) -> Result<Model, SchemaError> {
    if !matches!(document, Json::Object(_) | Json::Bool(_)) {
        return Err(SchemaError::Invalid(
            "a JSON Schema must be an object, true or false".to_owned(),
        ));
    }

    let mut loader = Loader {
        definitions,
        ..Loader::default()
    };
    loader.nodes.insert(Node::default(), TRUE);

    loader.nodes.insert(
        Node {
            is_false: true,
            ..Node::default()
        },
        FALSE,
    );

    let root = loader.document("", document, strictness)?;

    // Of two references with one name, the later one is nearer to the document.
    for (name, referenced) in references.iter().rev() {
        loader.document(name, referenced, Strictness::Stored)?;
    }

    let links = loader.close_links()?;
    let mut nodes: Vec<_> = loader.nodes.into_iter().collect();
    nodes.sort_by_key(|(_, id)| id.0);
    Ok(Model {
        root,
        nodes: nodes.into_iter().map(|(node, _)| node).collect(),
        links,
    })
}

impl<'a> Loader<'a> {
    fn document(
        &mut self,
        name: &'a str,
        root: &'a Json,
        strictness: Strictness,
    ) -> Result<NodeId, SchemaError> {
        let name = name.trim_end_matches('#');
        let mut scope = Scope {
            draft: Draft::V7,
            strictness,
            resource: self.resources.len(),
        };
        scope.draft = declared_draft(root, scope)?;

        // The name of a reference is relative to the document that uses it.
        let base = self.resources.first().map_or("", |it| &it.address);
        let found_at = address::resolve(base, name);
        let id = identifier(root, scope.draft).map_or("", |(address, _)| address);
        self.add_resource(root, address::resolve(&found_at, id), scope)?;
        self.resources_by_address
            .entry(found_at)
            .or_insert(scope.resource);
        self.resources_by_name.entry(name).or_insert(scope.resource);

        self.subschema(root, scope)
    }

    fn add_resource(
        &mut self,
        root: &'a Json,
        address: String,
        scope: Scope,
    ) -> Result<(), SchemaError> {
        if address.len() > NAME_BYTES_MAX {
            return Err(SchemaError::TooLarge {
                limit: NAME_BYTES_MAX,
                unit: "bytes in an $id or a reference's name",
            });
        }

        self.resources_by_address
            .entry(address.clone())
            .or_insert(scope.resource);
        self.resources.push(Resource {
            root,
            address,
            scope,
        });

        Ok(())
    }

    /// Reads a subschema, unless that was done before.
    pub(super) fn subschema(
        &mut self,
        value: &'a Json,
        outer: Scope,
    ) -> Result<NodeId, SchemaError> {
        if let Some(id) = self.loaded.get(&std::ptr::from_ref(value)) {
            return Ok(*id);
        }

        if self.loaded.len() >= DECLARATIONS_MAX {
            return Err(SchemaError::TooLarge {
                limit: DECLARATIONS_MAX,
                unit: "subschemas",
            });
        }

        let scope = self.enter(value, outer)?;
        let node = self.node(value, scope)?;
        let next_id = NodeId(self.nodes.len() as u32);
        let id = *self.nodes.entry(*node).or_insert(next_id);
        self.loaded.insert(value, id);

        Ok(id)
    }

    /// Notes the address and the anchors of a subschema, and returns the scope within it.
    pub(super) fn enter(&mut self, value: &'a Json, outer: Scope) -> Result<Scope, SchemaError> {
        let mut scope = outer;
        let is_root = std::ptr::eq(self.resources[outer.resource].root, value);
        let is_only_link = outer.draft <= Draft::V7 && value.get("$ref").is_some();
        let (id, fragment) = if is_only_link {
            ("", "")
        } else {
            identifier(value, outer.draft).unwrap_or_default()
        };

        // Generators write ids such as `#/properties/name`, or repeat the address of the document before them.
        let address = address::resolve(&self.resources[outer.resource].address, id);
        if !is_root && address != self.resources[outer.resource].address {
            scope = Scope {
                draft: declared_draft(value, outer)?,
                resource: self.resources.len(),
                ..outer
            };
            self.add_resource(value, address, scope)?;
        }

        let text = |keyword| value.get(keyword).and_then(Json::as_str);
        let names = [Some(fragment), text("$anchor"), text("$dynamicAnchor")];
        for name in names.into_iter().flatten().filter(|it| !it.is_empty()) {
            self.anchors.entry((scope.resource, name)).or_insert(value);
        }

        let is_recursive = value.get("$recursiveAnchor") == Some(&Json::Bool(true));
        if let Some(name) = text("$dynamicAnchor").or(is_recursive.then_some("")) {
            *self.dynamic_anchors.entry(name).or_default() += 1;
        }

        Ok(scope)
    }

    /// Notes a reference, whose target is looked up later.
    pub(super) fn link(&mut self, keyword: &str, address: &'a str, scope: Scope) -> LinkId {
        let is_dynamic = keyword != "$ref";
        *self
            .link_ids
            .entry((scope.resource, address, is_dynamic))
            .or_insert_with(|| {
                self.links.push(OpenLink {
                    address,
                    scope,
                    is_dynamic,
                });

                LinkId(self.links.len() as u32 - 1)
            })
    }

    fn close_links(&mut self) -> Result<Vec<Link>, SchemaError> {
        let mut closed = Vec::new();
        // A target below an unknown keyword is read only now, and may add links.
        while let Some(OpenLink {
            address,
            scope,
            is_dynamic,
        }) = self.links.get(closed.len()).copied()
        {
            let (document, fragment) = address.split_once('#').unwrap_or((address, ""));
            let resource = self.resource_at(document, scope);
            let found = resource.and_then(|it| self.find(it, &address::decode_fragment(fragment)));
            self.path = fragment.split('/').skip(1).map(Token::Name).collect();

            let target = found
                .map(|(value, scope)| self.subschema(value, scope))
                .transpose()?;
            if target.is_none() && scope.strictness != Strictness::Stored {
                return Err(dangling(address, resource.is_none()));
            }

            let has_rivals = self
                .dynamic_anchors
                .get(fragment)
                .is_some_and(|count| *count > 1);
            closed.push(Link {
                address: address.to_owned(),
                target,
                is_dynamic: is_dynamic && has_rivals,
            });
        }

        Ok(closed)
    }

    fn resource_at(&self, document: &str, scope: Scope) -> Option<usize> {
        let own_address = &self.resources[scope.resource].address;
        let address = address::resolve(own_address, document);

        if document.is_empty() {
            return Some(scope.resource);
        }

        self.resources_by_name
            .get(document)
            .or_else(|| self.resources_by_address.get(&address))
            .copied()
    }

    /// The value that a pointer or the name of an anchor stands for.
    fn find(&mut self, resource: usize, fragment: &str) -> Option<(&'a Json, Scope)> {
        let Resource { root, scope, .. } = self.resources[resource];

        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some((self.anchored(resource, fragment)?, scope));
        }

        let mut value = root;
        for token in fragment.split('/').skip(1) {
            value = match value {
                Json::Array(items) => items.get(token.parse::<usize>().ok()?)?,
                Json::Object(members) => {
                    let index = || {
                        members
                            .iter()
                            .map(|(name, member)| (name.as_str(), member))
                            .collect()
                    };

                    let by_name = self.members.entry(value).or_insert_with(index);
                    by_name
                        .get(address::unescape_token(token).as_str())
                        .copied()?
                }
                _ => return None,
            };
        }

        Some((value, scope))
    }

    fn anchored(&self, resource: usize, name: &str) -> Option<&'a Json> {
        let anchors: &HashMap<(usize, &str), &'a Json> = &self.anchors;
        anchors.get(&(resource, name)).copied()
    }
}

fn dangling(address: &str, lacks_document: bool) -> SchemaError {
    let reason = if lacks_document {
        "names no $id in the schema and none of its references. Nothing is fetched: register that schema, and add a \
         reference with this name"
    } else {
        "names a part that its document does not have"
    };

    SchemaError::Invalid(format!("the $ref {address:.200} {reason}"))
}

/// The address and the fragment in the `$id` of a subschema.
fn identifier(value: &Json, draft: Draft) -> Option<(&str, &str)> {
    let id = value
        .get(if draft == Draft::V4 { "id" } else { "$id" })?
        .as_str()?;
    Some(id.split_once('#').unwrap_or((id, "")))
}

fn declared_draft(value: &Json, outer: Scope) -> Result<Draft, SchemaError> {
    let declared = value
        .get("$schema")
        .and_then(Json::as_str)
        .unwrap_or_default();
    let path = declared
        .split_once("json-schema.org/")
        .map_or("", |(_, path)| path);
    let name = path
        .strip_prefix("draft/")
        .unwrap_or(path)
        .split('/')
        .next()
        .unwrap_or_default();

    Ok(match name {
        "draft-00" | "draft-01" | "draft-02" | "draft-03"
            if outer.strictness != Strictness::Stored =>
        {
            let supported = "use draft 4, 6, 7, 2019-09 or 2020-12";
            return Err(SchemaError::Invalid(format!(
                "{name} of JSON Schema is not supported: {supported}"
            )));
        }
        "draft-04" => Draft::V4,
        "draft-06" => Draft::V6,
        "draft-07" => Draft::V7,
        "2019-09" => Draft::V2019,
        "2020-12" => Draft::V2020,
        _ => outer.draft,
    })
}
