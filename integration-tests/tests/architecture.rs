//! Checks which crates of the workspace depend on which others, the direction of requests within `broker`, and that
//! the manual knows the gates for records. `docs/architecture.md` shows the same graph, and the gates' reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, MetadataCommand};
use dohle_integration_tests::checkout::package_folder;

/// The workspace crates that each crate may depend on. The list is kept minimal: adding an edge is a design decision.
const ALLOWED: [(&str, &[&str]); 47] = [
    ("model", &[]),
    ("seams", &["model"]),
    ("java-regex", &[]),
    ("config", &["java-regex", "model"]),
    ("protocol", &["model"]),
    ("security", &["model", "protocol"]),
    ("quotas", &[]),
    ("balancer", &["model"]),
    ("metadata", &["model", "protocol", "security", "quotas"]),
    // The controller is pure. The only seam it uses is randomness, which is passed to each decision.
    (
        "controller",
        &[
            "model", "protocol", "config", "metadata", "security", "quotas", "seams", "balancer",
        ],
    ),
    (
        "quorum",
        &[
            "model",
            "protocol",
            "config",
            "metadata",
            "security",
            "controller",
            "seams",
        ],
    ),
    ("quorum-rocksdb", &["quorum"]),
    ("log", &["model", "protocol", "config", "seams"]),
    (
        "replication",
        &["model", "protocol", "config", "metadata", "log", "seams"],
    ),
    // Coordinators reach logs through a trait of their own.
    ("coordinator-runtime", &["protocol", "seams"]),
    (
        "group-coordinator",
        &[
            "model",
            "config",
            "protocol",
            "coordinator-runtime",
            "seams",
        ],
    ),
    (
        "transaction-coordinator",
        &[
            "model",
            "protocol",
            "security",
            "coordinator-runtime",
            "seams",
        ],
    ),
    (
        "share-coordinator",
        &["model", "protocol", "coordinator-runtime", "seams"],
    ),
    ("share-partitions", &["model", "protocol"]),
    ("network", &["protocol", "security", "quotas", "seams"]),
    ("tls", &["java-regex", "network"]),
    ("http", &["network", "seams", "security", "tls"]),
    (
        "bucket",
        &["config", "http", "network", "seams", "security"],
    ),
    (
        "tiering",
        &[
            "model",
            "protocol",
            "config",
            "metadata",
            "log",
            "replication",
            "bucket",
            "seams",
        ],
    ),
    // The binary passes in the encryption and the logins of `client`.
    (
        "mirroring",
        &[
            "model",
            "protocol",
            "config",
            "metadata",
            "controller",
            "log",
            "replication",
            "network",
            "security",
            "seams",
        ],
    ),
    ("oauth", &["http", "network", "seams", "security", "tls"]),
    ("kerberos", &["java-regex", "seams", "security"]),
    // Tries what it has written with the code of nodes and clients.
    ("certificates", &["config", "seams", "tls"]),
    ("protobuf-wire", &[]),
    ("schemas", &["protobuf-wire"]),
    ("record-formats", &["protocol", "schemas"]),
    (
        "telemetry",
        &[
            "config",
            "http",
            "java-regex",
            "model",
            "network",
            "protobuf-wire",
            "protocol",
            "seams",
        ],
    ),
    ("broker", &BELOW_BROKER),
    // Kafka's tools reach brokers as any client does, with its ways to encrypt and to log in.
    (
        "client",
        &[
            "balancer", "oauth", "kerberos", "config", "metadata", "model", "protocol", "network",
            "security", "seams", "tls",
        ],
    ),
    (
        "schema-registry",
        &[
            "client", "http", "model", "protocol", "schemas", "seams", "security", "tls",
        ],
    ),
    // An ordinary client, also within a node: it can reach nothing of a broker except through requests.
    (
        "console",
        &[
            "balancer",
            "client",
            "record-formats",
            "config",
            "model",
            "network",
            "http",
            "protocol",
            "seams",
            "security",
            "tls",
        ],
    ),
    // They also replay snapshots of the metadata, and propose replicas as the controller places them.
    (
        "tools",
        &[
            "balancer",
            "client",
            "config",
            "model",
            "protocol",
            "security",
            "seams",
            "metadata",
            "controller",
            "record-formats",
            "java-regex",
        ],
    ),
    // Reads and writes the files of a node. The binary passes in the quorum's store.
    (
        "offline-tools",
        &[
            "model",
            "seams",
            "config",
            "group-coordinator",
            "log",
            "metadata",
            "protocol",
            "quorum",
            "security",
            "share-coordinator",
            "bucket",
            "controller",
            "tiering",
        ],
    ),
    // It knows brokers only by their addresses.
    ("failure-proxy", &["model", "network", "protocol"]),
    ("cli", &BELOW_CLI),
    ("dohle", &["cli"]),
    // Feeds hostile bytes to everything that parses bytes.
    (
        "fuzzing",
        &[
            "model",
            "protocol",
            "config",
            "kerberos",
            "log",
            "coordinator-runtime",
            "group-coordinator",
            "share-coordinator",
            "network",
            "seams",
            "oauth",
            "record-formats",
            "schemas",
            "security",
            "telemetry",
            "tls",
            "metadata",
            "quorum",
            "tiering",
            "mirroring",
        ],
    ),
    // These replace external crates, and are just as independent of ours.
    ("base2histogram", &[]),
    ("display-more", &[]),
    // These run the broker as a program only.
    ("nodes", &[]),
    // Accesses brokers over sockets only; encodes requests with our own codecs.
    ("bench", &["protocol", "nodes"]),
    ("integration-tests", &["nodes"]),
];

/// Everything except the quorum's store, which `dohle` passes in.
const BELOW_BROKER: [&str; 23] = [
    "mirroring",
    "bucket",
    "tiering",
    "oauth",
    "kerberos",
    "telemetry",
    "model",
    "seams",
    "config",
    "protocol",
    "metadata",
    "quotas",
    "security",
    "controller",
    "quorum",
    "log",
    "replication",
    "coordinator-runtime",
    "group-coordinator",
    "transaction-coordinator",
    "share-coordinator",
    "share-partitions",
    "network",
];

/// The binary starts the broker with the network and store that it links, formats folders with the storage tool, and
/// asks clusters for their state.
const BELOW_CLI: [&str; 21] = [
    "model",
    "failure-proxy",
    "mirroring",
    "bucket",
    "kerberos",
    "seams",
    "config",
    "protocol",
    "quorum",
    "quorum-rocksdb",
    "network",
    "broker",
    "client",
    "console",
    "http",
    "schema-registry",
    "security",
    "certificates",
    "tls",
    "tools",
    "offline-tools",
];

/// External crates that only certain crates may use.
const KEPT_IN: [(&str, &[&str]); 2] = [("openraft", &["quorum"]), ("rocksdb", &["quorum-rocksdb"])];

/// The upper modules of `broker`, each with the only other module that may use it.
const BROKER_LAYERS: [(&str, &str); 3] = [
    ("node", "lib"),
    ("dispatch", "node"),
    ("handlers", "dispatch"),
];

/// The crates that can reach the logs or the bucket of a running broker.
const BEHIND_GATES: [&str; 4] = ["replication", "tiering", "mirroring", "broker"];

/// Each workspace crate, by its name without `dohle-`, with all its direct dependencies.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Describes each violation in one sentence.
fn wrong_arrows(graph: &Graph) -> Vec<String> {
    let allowed: BTreeMap<&str, &[&str]> = ALLOWED.into_iter().collect();
    let mut wrong = Vec::new();
    for (name, dependencies) in graph {
        let Some(allowed) = allowed.get(name.as_str()) else {
            wrong.push(format!(
                "{name} is new: add what it may depend on to ALLOWED"
            ));
            continue;
        };

        for dependency in dependencies {
            if graph.contains_key(dependency) && !allowed.contains(&dependency.as_str()) {
                wrong.push(format!("{name} depends on {dependency}"));
            }

            let kept_in = KEPT_IN.iter().find(|(kept, _)| kept == dependency);
            if kept_in.is_some_and(|(_, users)| !users.contains(&name.as_str())) {
                wrong.push(format!("{name} uses {dependency}"));
            }
        }
    }

    wrong
}

/// The workspace as cargo reports it. Dev-dependencies are left out, because tests may use anything.
fn workspace() -> Graph {
    let manifest = package_folder().join("Cargo.toml");
    let metadata = MetadataCommand::new()
        .manifest_path(manifest)
        .no_deps()
        .exec()
        .expect("cargo knows its own workspace");

    let short = |name: &str| name.strip_prefix("dohle-").unwrap_or(name).to_owned();
    let dependencies = |package: &cargo_metadata::Package| {
        let dependencies = package
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind != DependencyKind::Development);

        dependencies
            .map(|dependency| short(&dependency.name))
            .collect()
    };

    metadata
        .workspace_packages()
        .into_iter()
        .map(|package| (short(&package.name), dependencies(package)))
        .collect()
}

fn source_files(path: &Path) -> Vec<PathBuf> {
    match path.is_dir() {
        true => fs::read_dir(path)
            .expect("a readable folder")
            .flat_map(|entry| source_files(&entry.expect("an entry").path()))
            .collect(),
        false => vec![path.to_owned()],
    }
}

/// The upper modules of `broker` that a source text in `module` names although it may not.
fn forbidden_layers(module: &str, source: &str) -> Vec<&'static str> {
    let code: Vec<&str> = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    let code = code.join("\n");

    // A statement is searched as a whole, so that grouped and relative imports count, too.
    let paths = code.split(';').filter_map(|statement| {
        statement
            .split_once("crate::")
            .or(statement.split_once("super::"))
    });
    let names: BTreeSet<&str> = paths
        .flat_map(|(_, path)| path.split(|letter: char| !letter.is_alphanumeric() && letter != '_'))
        .collect();
    let used = BROKER_LAYERS
        .into_iter()
        .filter(|(layer, _)| names.contains(layer));

    used.filter(|(layer, user)| module != *layer && module != *user)
        .map(|(layer, _)| layer)
        .collect()
}

fn graph(arrows: &[(&str, &[&str])]) -> Graph {
    let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    arrows
        .iter()
        .map(|(name, dependencies)| ((*name).to_owned(), owned(dependencies)))
        .collect()
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let workspace = workspace();
    assert!(
        workspace.len() > 10,
        "cargo reports the whole workspace: {workspace:?}"
    );
    assert_eq!(wrong_arrows(&workspace), Vec::<String>::new());
}

#[test]
fn every_listed_crate_exists() {
    let workspace = workspace();
    let missing: Vec<&str> = ALLOWED
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| !workspace.contains_key(*name))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn allowed_dependencies_have_no_cycles() {
    // Each crate is listed after all its dependencies.
    let mut above = BTreeSet::new();
    for (name, allowed) in ALLOWED {
        assert!(
            allowed.iter().all(|dependency| above.contains(dependency)),
            "{name} may depend on a crate that is listed later"
        );
        above.insert(name);
    }
}

#[test]
fn forbidden_dependency_is_reported() {
    let check = |name: &str, dependency: &str, expected: &str| {
        let drawn: [(&str, &[&str]); 3] = [
            ("log", &["model"]),
            ("model", &[]),
            ("replication", &["log", "bytes"]),
        ];
        let mut graph = graph(&drawn);
        assert_eq!(
            wrong_arrows(&graph),
            Vec::<String>::new(),
            "no violation yet"
        );

        graph
            .entry(name.to_owned())
            .or_default()
            .insert(dependency.to_owned());
        assert_eq!(wrong_arrows(&graph), [expected]);
    };

    check("log", "replication", "log depends on replication");
    check("model", "log", "model depends on log");
    check("replication", "openraft", "replication uses openraft");
    check("log", "rocksdb", "log uses rocksdb");
    check(
        "surprise",
        "bytes",
        "surprise is new: add what it may depend on to ALLOWED",
    );
}

#[test]
fn restricted_crate_is_allowed_in_its_users() {
    let drawn: [(&str, &[&str]); 2] = [
        ("quorum", &["openraft"]),
        ("quorum-rocksdb", &["quorum", "rocksdb"]),
    ];
    assert_eq!(wrong_arrows(&graph(&drawn)), Vec::<String>::new());

    let drawn: [(&str, &[&str]); 1] = [("quorum", &["openraft", "rocksdb"])];
    assert_eq!(wrong_arrows(&graph(&drawn)), ["quorum uses rocksdb"]);
}

#[test]
fn broker_has_dispatch_above_the_handlers_and_everything_else_below() {
    let folder = package_folder().join("../crates/broker/src");
    for (layer, _) in BROKER_LAYERS {
        assert!(folder.join(layer).is_dir(), "{layer} does not exist");
    }

    for file in source_files(&folder) {
        let module = Path::new(file.strip_prefix(&folder).unwrap().iter().next().unwrap())
            .file_stem()
            .unwrap();
        let forbidden = forbidden_layers(
            module.to_str().unwrap(),
            &fs::read_to_string(&file).unwrap(),
        );
        assert!(
            forbidden.is_empty(),
            "{} uses {forbidden:?}",
            file.display()
        );
    }
}

#[test]
fn use_of_an_upper_layer_is_reported() {
    assert_eq!(
        forbidden_layers("handlers", "use crate::dispatch::dispatcher::Request;"),
        ["dispatch"]
    );
    assert_eq!(
        forbidden_layers("request", "use crate::{\n    handlers,\n    state,\n};"),
        ["handlers"]
    );
    assert_eq!(
        forbidden_layers("state", "fn f() { super::handlers::handle() }"),
        ["handlers"]
    );
    assert!(
        forbidden_layers(
            "dispatch",
            "use crate::dispatch::dispatcher; use crate::handlers;"
        )
        .is_empty()
    );
}

/// The source files of a crate without its tests, by their paths below `crates`.
#[expect(clippy::unwrap_used, reason = "errors fail the test")]
fn product_code(name: &str) -> Vec<(String, String)> {
    let crates = package_folder().join("../crates");
    let mut code = Vec::new();
    for file in source_files(&crates.join(name).join("src")) {
        let path = file.strip_prefix(&crates).unwrap().display().to_string();
        let text = fs::read_to_string(&file).unwrap();

        if !path.contains("tests") {
            code.push((
                path,
                text.split("#[cfg(test)]\nmod tests {")
                    .next()
                    .unwrap()
                    .to_owned(),
            ));
        }
    }

    code
}

#[test]
fn lints_that_guard_the_gates_include_those_of_the_workspace() {
    let read = |path: &str| fs::read_to_string(package_folder().join("..").join(path)).unwrap();
    let common = read("clippy.toml");
    let common = common.trim_end().trim_end_matches(']');

    for name in BEHIND_GATES {
        let own = read(&format!("crates/{name}/clippy.toml"));
        assert!(own.contains(common), "{name} lacks lints of the workspace");
    }
}

#[test]
fn the_manual_has_each_reason_of_the_gates() {
    let manual = fs::read_to_string(package_folder().join("../docs/architecture.md")).unwrap();
    let mut count = 0;
    for (_, text) in BEHIND_GATES.into_iter().flat_map(product_code) {
        let Some((_, rest)) = text.split_once("fn reason(") else {
            continue;
        };

        let body = rest.split("\n    }\n").next().unwrap();
        for reason in body.split('"').skip(1).step_by(2) {
            assert!(
                manual.contains(&format!("`{reason}`")),
                "docs/architecture.md lacks the reason {reason}"
            );
            count += 1;
        }
    }

    assert!(count >= 25, "only {count} reasons were found");
}
