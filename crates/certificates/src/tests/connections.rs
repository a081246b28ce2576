//! Connections between nodes and clients that use the files as the settings say.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::path::PathBuf;

use bytes::BytesMut;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor, ByteStream, WriteHint};
use dohle_tls::{ClientAuth, ClientTls, PrincipalRules, ServerTls, Store, TlsOptions};

use super::Folder;

/// The settings in a file, as TLS options.
fn options(folder: &Folder, name: &str) -> TlsOptions {
    let settings = folder.properties(name);
    let store = |kind: &str| {
        let path = settings.get(&format!("ssl.{kind}.location"))?;
        Some(Store::File {
            path: PathBuf::from(path),
            password: settings.get(&format!("ssl.{kind}.password")).cloned(),
        })
    };

    let client_auth = match settings.get("ssl.client.auth").map(String::as_str) {
        Some("required") => ClientAuth::Required,
        _ => ClientAuth::None,
    };

    TlsOptions {
        keys: store("keystore"),
        trust: store("truststore"),
        client_auth,
        ..TlsOptions::default()
    }
}

/// The PEM files in the settings for librdkafka, as TLS options.
fn pem_options(folder: &Folder, name: &str) -> TlsOptions {
    let settings = folder.properties(name);
    let text = |setting: &str| {
        let path = settings.get(setting)?;
        Some(String::from_utf8(folder.read(path)).unwrap())
    };
    let keys = text("ssl.certificate.location").map(|certificates| Store::Pem {
        certificates,
        key: text("ssl.key.location"),
    });

    let trust = text("ssl.ca.location").map(|certificates| Store::Pem {
        certificates,
        key: None,
    });

    TlsOptions {
        keys,
        trust,
        ..TlsOptions::default()
    }
}

/// Sends a byte in each direction. Returns the name in the peer's certificate.
async fn exchange(mut stream: Box<dyn ByteStream>) -> io::Result<Option<String>> {
    poll_fn(|context| stream.poll_established(context)).await?;
    poll_fn(|context| stream.poll_write(context, &[IoSlice::new(b"x")], WriteHint::Flush)).await?;

    let mut buffer = BytesMut::with_capacity(1);
    poll_fn(|context| stream.poll_read(context, &mut buffer, 1)).await?;

    if buffer.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    Ok(stream.peer_certificate_name().map(str::to_owned))
}

/// Connects a client to the first node, by one of its names. Returns the name that each end sees.
async fn connect(
    client: &TlsOptions,
    server: &TlsOptions,
    host: &str,
) -> io::Result<(String, String)> {
    let network = SimulatedNetwork::new(1);
    let mut acceptor = network
        .listen("SSL", "127.0.0.1:9092".parse().unwrap())
        .unwrap();
    let client_end = Box::new(network.connect("SSL").unwrap());

    let server_end = poll_fn(|context| acceptor.poll_accept(context))
        .await
        .unwrap();
    let client = ClientTls::new(client)
        .unwrap()
        .connect(host, client_end)
        .unwrap();

    let server = ServerTls::new(server).unwrap().accept(server_end);
    let (client, server) = tokio::join!(exchange(client), exchange(server));
    Ok((client?.unwrap_or_default(), server?.unwrap_or_default()))
}

#[tokio::test(start_paused = true)]
async fn nodes_and_users_recognise_each_other() {
    let folder = Folder::filled();
    let node = options(&folder, "broker-1.example.com/tls.properties");
    let rule =
        &folder.properties("broker-1.example.com/tls.properties")["ssl.principal.mapping.rules"];
    let rules = PrincipalRules::parse(rule).unwrap();
    for (client, user) in [
        (options(&folder, "alice/client.properties"), "alice"),
        (pem_options(&folder, "bob/librdkafka.properties"), "bob"),
        (
            options(&folder, "broker-2.example.com/tls.properties"),
            "broker-2.example.com",
        ),
    ] {
        for host in ["broker-1.example.com", "10.0.0.1", "[::1]"] {
            let (server_name, client_name) = connect(&client, &node, host).await.unwrap();
            assert_eq!(
                (&*server_name, &*client_name),
                ("CN=broker-1.example.com", &*format!("CN={user}"))
            );
            assert_eq!(rules.apply(&client_name).unwrap(), user);
        }

        assert!(
            connect(&client, &node, "broker-2.example.com")
                .await
                .is_err(),
            "the name belongs to another node"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn clients_without_a_certificate_recognise_nodes() {
    let folder = Folder::filled();
    let node = options(&folder, "broker-1.example.com/tls.properties");
    for client in [
        options(&folder, "trust/client.properties"),
        pem_options(&folder, "trust/librdkafka.properties"),
    ] {
        assert!(
            connect(&client, &node, "10.0.0.1").await.is_err(),
            "the node wants a certificate"
        );

        let node = TlsOptions {
            client_auth: ClientAuth::None,
            ..node.clone()
        };
        assert_eq!(
            connect(&client, &node, "10.0.0.1").await.unwrap().0,
            "CN=broker-1.example.com"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn users_cannot_pose_as_nodes_and_other_clusters_are_strangers() {
    let folder = Folder::filled();
    let other = Folder::filled();
    let node = options(&folder, "broker-1.example.com/tls.properties");
    let alice = options(&folder, "alice/client.properties");
    assert!(connect(&alice, &alice, "alice").await.is_err());
    assert!(
        connect(
            &options(&other, "alice/client.properties"),
            &node,
            "10.0.0.1"
        )
        .await
        .is_err()
    );
}
