//! Security that changes while a cluster runs: other key stores, and another listener for the controllers.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::nodes::{
    Listener, Nodes, Purpose, Quorum, Roles, combined, with_roles,
};
use dohle_integration_tests::process::said;
use libtest_mimic::{Completion, Trial};

use crate::stage::trial_with_brokers;

const PROVIDER: &str = "config.providers=file\n\
                        config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n";

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("security::{name}"), move || {
            body().map(|()| Completion::Completed)
        })
    };

    vec![
        trial(
            "key_store_changes_with_a_dynamic_setting",
            key_store_changes_with_a_dynamic_setting,
        ),
        trial(
            "key_store_in_a_folder_is_read_again",
            key_store_in_a_folder_is_read_again,
        ),
        trial("controllers_found_a_cluster_with_an_account_each", || {
            Controllers::start(Quorum::Static, "NEW")?.create_topic(0)
        }),
        trial("static_voters_change_their_listener_one_by_one", || {
            change_listener(Quorum::Static)
        }),
        trial("dynamic_voters_change_their_listener_one_by_one", || {
            change_listener(Quorum::Dynamic)
        }),
    ]
}

/// Runs a command whose arguments have no blanks.
fn dohle(arguments: &str) -> Result<String> {
    said(
        &binary()?.display().to_string(),
        &arguments.split_whitespace().collect::<Vec<_>>(),
    )
}

fn refused(outcome: Result<String>, words: &str) -> Result<()> {
    ensure!(
        outcome
            .as_ref()
            .is_err_and(|error| error.to_string().contains(words)),
        "no {words:?} in {outcome:?}"
    );

    Ok(())
}

fn key_store_changes_with_a_dynamic_setting() -> Result<()> {
    let builder = combined(1)?;
    let root = builder.folder().display().to_string();
    for authority in ["old", "new"] {
        dohle(&format!(
            "certificates --out {root}/{authority} --node localhost"
        ))?;

        let from = |name: &str| {
            format!("{name}=${{file:{root}/{authority}/trust/client.properties:{name}}}\n")
        };
        let client = [
            "security.protocol",
            "ssl.truststore.location",
            "ssl.truststore.password",
        ]
        .map(from)
        .concat();

        fs::write(
            format!("{root}/{authority}.properties"),
            format!("{PROVIDER}{client}"),
        )?;
    }

    let stores = fs::read_to_string(format!("{root}/old/localhost/tls.properties"))?;
    let stores: String = stores
        .split_inclusive('\n')
        .filter(|line| line.starts_with("ssl."))
        .collect();
    let builder = builder.each(|node| {
        node.set_host("localhost");
        node.listeners[0].name = "SSL";
node.listeners[0].protocol = "SSL";
        node.set(&format!(
            "{stores}ssl.client.auth=none\n{PROVIDER}config.providers.file.param.allowed.paths={root}/new"
        ));
    });

    let mut cluster = builder
        .listener("CLIENTS", "SSL", Purpose::Clients)
        .start()?;
    let nodes = &cluster[1].address();
    let clients = &cluster[1].listener("CLIENTS")?.address();

    let configs = |address: &str, client: &str, arguments: &str| {
        let to =
            format!("--bootstrap-server {address} --command-config {root}/{client}.properties");
        dohle(&format!(
            "kafka-configs {to} --entity-type brokers --entity-name 1 {arguments}"
        ))
    };

    let change = |listener: &str, password: &str| {
        let store = format!("listener.name.{listener}.ssl.keystore");
        let settings =
            format!("{store}.location={root}/new/localhost/node.p12,{store}.password={password}");
        configs(nodes, "old", &format!("--alter --add-config {settings}"))
    };

    let password =
        |of: &str| format!("${{file:{root}/{of}/localhost/tls.properties:ssl.keystore.password}}");

    refused(change("clients", "guess"), "listener CLIENTS cannot use")?;
    refused(
        change("clients", &password("old")),
        "not within allowed.paths",
    )?;

    refused(change("ssl", &password("new")), "would refuse each other")?;
    refused(
        configs(clients, "new", "--describe"),
        "SSL handshake failed",
    )?;

    change("clients", &password("new"))?;
    refused(
        configs(clients, "old", "--describe"),
        "SSL handshake failed",
    )?;
    cluster.restart(1)?;

    let described = configs(clients, "new", "--describe")?;
    ensure!(
        described.contains("clients.ssl.keystore.password=null"),
        "{described}"
    );

    fs::remove_dir_all(format!("{root}/new/trust"))?;
    refused(
        configs(clients, "new", "--describe"),
        "security.protocol: cannot read",
    )
}

/// The files are links, which the kubelet points to the new content of a Secret without touching their folder.
fn key_store_in_a_folder_is_read_again() -> Result<()> {
    let builder = combined(1)?;
    let root = builder.folder().display().to_string();
    for authority in ["old", "new"] {
        dohle(&format!(
            "certificates --out {root}/{authority} --node localhost"
        ))?;

        let trust = format!(
            "ssl.truststore.type=PEM\nssl.truststore.location={root}/{authority}/localhost/ca.pem"
        );
        fs::write(
            format!("{root}/{authority}.properties"),
            format!("security.protocol=SSL\n{trust}"),
        )?;
    }

    fs::create_dir(format!("{root}/secret"))?;

    for (name, target) in [
        ("tls.key", "key/node.key"),
        ("tls.crt", "certificate/node.pem"),
    ] {
        symlink(format!("{root}/{target}"), format!("{root}/secret/{name}"))?;
    }

    let point = |part: &str, authority: &str| {
        symlink(
            format!("{root}/{authority}/localhost"),
            format!("{root}/next"),
        )?;
        fs::rename(format!("{root}/next"), format!("{root}/{part}"))
    };

    point("key", "old")?;
    point("certificate", "old")?;

    let builder = builder.each(|node| node.set_host("localhost")).listener(
        "CLIENTS",
        "SSL",
        Purpose::Clients,
    );
    let cluster = builder
        .settings(&format!("ssl.keystore.location={root}/secret"))
        .start()?;
    let plain = cluster[1].address();
    let clients = cluster[1].listener("CLIENTS")?.address();
    let list = |client: &str| {
        dohle(&format!(
            "kafka-topics --bootstrap-server {clients} --command-config {root}/{client}.properties --list"
        ))
    };

    // A node looks at the files after every change of its settings, and otherwise only twice a minute.
    let change = |retention_ms: u32| {
        let broker = format!("--bootstrap-server {plain} --entity-type brokers --entity-default");
        dohle(&format!(
            "kafka-configs {broker} --alter --add-config log.retention.ms={retention_ms}"
        ))
    };

    point("key", "new")?;
    change(1_000_000)?;
    cluster[1].wait_for_log(&["the changed certificates cannot be used"])?;
    list("old")?;
    point("certificate", "new")?;
    change(2_000_000)?;
    cluster[1].wait_for_log(&["new connections use the renewed certificates"])?;
    list("new")?;

    refused(list("old"), "SSL handshake failed")
}

/// Three nodes with both roles. Their listener `OLD` for controllers is open; on `NEW`, each logs in with an account of
/// its own.
struct Controllers {
    nodes: Nodes,
    topics: usize,
}

impl Controllers {
    fn start(quorum: Quorum, listener: &'static str) -> Result<Self> {
        let mut builder = with_roles((0..3).map(|id| (id, Roles::Combined)))?.quorum(quorum).each(|node| {
            node.listeners[1] = listener_for_controllers(listener);

            node.set(&format!(
                "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OLD:PLAINTEXT,NEW:SASL_PLAINTEXT\n\
                 broker.heartbeat.interval.ms=100\nsasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.controller.protocol=SCRAM-SHA-256\n\
                 listener.name.new.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                 username=\"node{0}\" password=\"secret{0}\";",
                node.id
            ));
        });

        for id in 0..3 {
            let account = format!("SCRAM-SHA-256=[name=node{id},password=secret{id}]");
            builder = builder.format_options(&["--add-scram", &account]);
        }

        Ok(Self {
            nodes: builder.start()?,
            topics: 0,
        })
    }

    /// Needs an active controller that this node can reach.
    fn create_topic(&mut self, id: i32) -> Result<()> {
        self.topics += 1;

        let address = self.nodes[id].address();
        let topic = self.topics;
        dohle(&format!(
            "kafka-topics --bootstrap-server {address} --create --topic t{topic}"
        ))
        .map(drop)
    }
}

fn listener_for_controllers(name: &'static str) -> Listener {
    Listener::new(
        name,
        if name == "OLD" {
            "PLAINTEXT"
        } else {
            "SASL_PLAINTEXT"
        },
        Purpose::Controllers,
    )
}

fn change_listener(quorum: Quorum) -> Result<()> {
    let mut controllers = Controllers::start(quorum, "OLD")?;

    // A node reaches the others through the first of its listeners for controllers.
    let steps: [fn(&mut Vec<Listener>); 3] = [
        |listeners| listeners.push(listener_for_controllers("NEW")),
        |listeners| listeners.swap(1, 2),
        |listeners| listeners.retain(|listener| listener.name != "OLD"),
    ];

    for step in steps {
        (0..3).for_each(|id| step(&mut controllers.nodes[id].listeners));
        for id in 0..3 {
            controllers.nodes.restart(id)?;
            (0..3).try_for_each(|id| controllers.create_topic(id))?;
        }
    }

    Ok(())
}
