//! The settings of nodes and clients.

use std::path::Path;

use dohle_config::properties_file;

use crate::members::{Kind, Member};

/// The value of `super.users`: all nodes.
pub(crate) fn super_users(members: &[Member]) -> String {
    let nodes = members.iter().filter(|member| member.kind == Kind::Node);
    nodes
        .map(|node| format!("User:{}", node.name))
        .collect::<Vec<_>>()
        .join(";")
}

/// The lines for `server.properties`. They advertise a controller's listener, because other controllers need its
/// address under a name in the certificate. A node without that listener ignores the address.
pub(crate) fn of_node(node: &Member, folder: &Path, password: &str, super_users: &str) -> String {
    let host = if node.name.contains(':') {
        format!("[{}]", node.name)
    } else {
        node.name.clone()
    };

    let stores = stores(Some("node"), folder, password);
    format!(
        "# Written by `dohle certificates`, which replaces changes: copy the lines to server.properties, where they replace those with\n\
         # the same names. A node that is also a controller appends its second listener, for example ,CONTROLLER://:9093\n\
         # If that listener has another name or port, change it in the two lines after `listeners`, too.\n\
         listeners=SSL://:9092\n\
         advertised.listeners=SSL://{host}:9092,CONTROLLER://{host}:9093\n\
         listener.security.protocol.map=SSL:SSL,CONTROLLER:SSL\n\
         inter.broker.listener.name=SSL\n\
         {stores}\
         ssl.client.auth=required\n\
         ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/,DEFAULT\n\
         super.users={super_users}\n\
         reserved.users={super_users}\n"
    )
}

/// The settings of a Java client. `stem` is the name of its key store without the ending, if it has one.
pub(crate) fn of_java_client(stem: Option<&str>, folder: &Path, password: &str) -> String {
    format!("security.protocol=SSL\n{}", stores(stem, folder, password))
}

/// The settings of a client that uses librdkafka.
pub(crate) fn of_librdkafka(stem: Option<&str>, folder: &Path) -> String {
    let file = |name: &str| folder.join(name).display().to_string();
    let mut text = format!(
        "security.protocol=ssl\nssl.ca.location={}\n",
        file("ca.pem")
    );

    if let Some(stem) = stem {
        let certificate = file(&format!("{stem}.pem"));
        let key = file(&format!("{stem}.key"));
        text += &format!("ssl.certificate.location={certificate}\nssl.key.location={key}\n");
    }

    text
}

fn stores(stem: Option<&str>, folder: &Path, password: &str) -> String {
    let store = |kind: &str, name: &str| {
        let location = properties_file::line(
            &format!("ssl.{kind}.location"),
            &folder.join(name).display().to_string(),
        );
        // Old Javas expect their own format otherwise.
        format!("ssl.{kind}.type=PKCS12\n{location}ssl.{kind}.password={password}\n")
    };

    let keys = stem
        .map(|stem| store("keystore", &format!("{stem}.p12")))
        .unwrap_or_default();
    keys + &store("truststore", "ca.p12")
}
