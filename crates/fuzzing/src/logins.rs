//! The messages of a login with SCRAM, on both sides, and the JAAS text with the accounts; the names of Kerberos
//! principals.

use std::sync::LazyLock;

use dohle_kerberos::PrincipalRules;
use dohle_security::jaas::{JavaOptions, parse_file, parse_module};
use dohle_security::scram::{
    ITERATIONS_MIN, ScramClient, ScramHash, ScramKeys, ScramServer, names_delegation_token,
};

const HASH: ScramHash = ScramHash::Sha256;
const USER: &str = "a=b,c";
const PASSWORD: &str = "secret";
/// Separates the two messages of one side.
const BETWEEN: u8 = b'|';

static KEYS: LazyLock<ScramKeys> = LazyLock::new(|| {
    HASH.keys(
        &HASH.salted_password(PASSWORD, b"salt", ITERATIONS_MIN),
        b"salt",
        ITERATIONS_MIN,
    )
});

/// The messages of a login with the right password: the client's, and the server's.
static EXCHANGE: LazyLock<[[Vec<u8>; 2]; 2]> = LazyLock::new(|| {
    let (mut client, first) = client();
    let (server, challenge) = server(&first).expect("the message is valid");
    let proof = client.prove(&challenge).expect("the message is valid");
    let (_, signature) = server.finish(&proof).expect("the password is right");
    [[first, proof], [challenge, signature]]
});

fn client() -> (ScramClient, Vec<u8>) {
    ScramClient::begin(HASH, USER, PASSWORD, "client-nonce")
}

fn server(first: &[u8]) -> Option<(ScramServer, Vec<u8>)> {
    ScramServer::begin(HASH, first, "server-nonce", b"decoys", |user| {
        (user == USER).then(|| KEYS.clone())
    })
    .ok()
}

/// Runs the target. The first byte selects the code that receives the rest.
pub fn run(data: &[u8]) {
    let Some((kind, rest)) = data.split_first() else {
        return;
    };

    let mut messages = rest.splitn(2, |byte| *byte == BETWEEN);
    let first = messages.next().unwrap_or_default();
    let second = messages.next().unwrap_or_default();

    match kind % 4 {
        0 => receive_as_server(first, second),
        1 => receive_as_client(first, second),
        2 => read_jaas(&String::from_utf8_lossy(rest)),
        _ => shorten(
            &String::from_utf8_lossy(first),
            &String::from_utf8_lossy(second),
        ),
    }
}

/// The fuzzer cannot compute a proof, so only the recorded exchange may succeed. The proof does not cover its header.
fn receive_as_server(first: &[u8], second: &[u8]) {
    let is_token = names_delegation_token(first);
    let Some((user, _)) = server(first).and_then(|(server, _)| server.finish(second).ok()) else {
        return;
    };

    let [recorded_first, proof] = &EXCHANGE[0];
    assert_eq!((user.as_str(), second), (USER, proof.as_slice()));
    assert!(!is_token && first.ends_with(&recorded_first[b"n,,".len()..]));
}

fn receive_as_client(challenge: &[u8], signature: &[u8]) {
    let (mut client, _) = client();
    if client.prove(challenge).is_ok() && client.verify(signature).is_ok() {
        assert_eq!(challenge, EXCHANGE[1][0]);
    }
}

/// The modules of a file become settings as text, which must not change an account.
fn read_jaas(text: &str) {
    let in_file = parse_file(text).unwrap_or_default().into_values().flatten();
    for module in in_file.chain(parse_module(text)) {
        let module = JavaOptions("-Dsecret=a\"b")
            .expand(&module)
            .unwrap_or(module);
        assert_eq!(parse_module(&module.to_text()), Ok(module));
    }
}

/// No rule may leave the host or the realm in a short name.
fn shorten(principal: &str, rules: &str) {
    if let Ok(rules) = PrincipalRules::parse(rules, Some("REALM"))
        && let Ok(name) = rules.short_name(principal)
    {
        assert!(!name.contains(['/', '@']), "{name}");
    }
}

/// Both sides of a login, a module, a file, and a principal with rules.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let module = r#"a.PlainLoginModule required username='a\'b' password="${secret}\101" /* note */ user_c=d;"#;
    let file = format!("// note\nKafkaServer {{ {module}\n b.C optional; }};");
    let [to_server, to_client] = EXCHANGE.each_ref().map(|messages| messages.join(&BETWEEN));
    let rules = r"kafka/host@REALM|RULE:[1:$1@$0](.*@OTHER)s/@.*//,RULE:[2:$1-$2](k.*)s/(a)\w/$1/g/U,DEFAULT";

    [
        (0, to_server),
        (1, to_client),
        (2, module.into()),
        (2, file.into()),
        (3, rules.into()),
    ]
    .into_iter()
    .map(|(kind, bytes)| [vec![kind], bytes].concat())
    .collect()
}
