//! Files as people and their editors write them.

use super::*;
use crate::server_config::ServerConfig;

fn yaml(text: &str) -> Result<Vec<(String, String)>, String> {
    let settings =
        Settings::from_yaml("x.yaml", text.as_bytes()).map_err(|errors| errors.to_string())?;
    if !settings.errors.is_empty() {
        return Err(settings
            .errors
            .iter()
            .map(|(_, error)| format!("{error}\n"))
            .collect());
    }

    Ok(settings
        .iter()
        .map(|(name, setting)| (name.to_owned(), setting.value.clone()))
        .collect())
}

#[test]
fn yaml_is_flat_or_nested() {
    let expected = Ok(vec![
        ("log.dirs".to_owned(), "/a,/b".to_owned()),
        ("num.partitions".to_owned(), "3".to_owned()),
    ]);
    assert_eq!(yaml("log.dirs: /a,/b\nnum.partitions: 3\n"), expected);
    assert_eq!(
        yaml("log: {dirs: [/a, /b]}\nnum:\n  partitions: 3\n"),
        expected
    );
    assert_eq!(yaml("# nothing\n"), Ok(Vec::new()));
}

#[test]
fn merge_keys_of_yaml_bring_their_entries() {
    for (text, expected) in [
        (
            "a: &a {x: 1, y: 1}\nb: &b {<<: *a, y: 2}\n<<: *b\n",
            "a.x=1 a.y=1 b.x=1 b.y=2 x=1 y=2",
        ),
        ("<<: [{<<: {x: 1}}, {<<: {y: 2}, x: 2}]", "x=1 y=2"),
    ] {
        let lines: Vec<String> = yaml(text)
            .unwrap()
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(lines.join(" "), expected);
    }
}

#[test]
fn all_errors_of_yaml_are_reported() {
    let message = yaml("a: {b: 1}\na.b: 2\nc:\nd: [{e: 1}]\n").unwrap_err();
    assert!(message.contains("x.yaml: a.b is set twice"), "{message}");
    assert!(
        message.contains("x.yaml: c must be") && message.contains("x.yaml: d must be"),
        "{message}"
    );
    assert!(yaml("[1]").is_err());
    assert!(yaml("a: [").is_err());
}

#[test]
fn later_of_two_lines_counts_with_a_warning() {
    let settings = Settings::from_properties("s.properties", b"a=1\na=2\n").unwrap();
    assert_eq!(settings.get("a").unwrap().value, "2");
    assert_eq!(
        settings.warnings(),
        ["s.properties:2: a was already set at s.properties:1; the later line counts"]
    );
}

const PROPERTIES: &str = include_str!("../../../../config/server.properties");
const YAML: &str = include_str!("../../../../config/server.yaml");

/// The node that a file describes, with the warnings, or the errors.
fn node(file: &str, bytes: &[u8]) -> Result<(ServerConfig, Vec<String>), String> {
    let settings = Settings::from_file(file, bytes).map_err(|errors| errors.to_string())?;
    ServerConfig::resolve(&settings).map_err(|errors| errors.to_string())
}

fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// `text` with every line changed that is a setting.
fn with_settings(text: &str, change: impl Fn(&str) -> String) -> Vec<u8> {
    let is_setting = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let lines = text.lines().map(|line| {
        if is_setting(line) {
            change(line)
        } else {
            line.to_owned()
        }
    });

    lines
        .map(|line| line + "\n")
        .collect::<String>()
        .into_bytes()
}

#[test]
fn samples_describe_the_same_node_however_they_are_saved() {
    let expected = node("server.properties", PROPERTIES.as_bytes()).unwrap();
    assert_eq!(expected.1, Vec::<String>::new());
    assert_eq!(node("server.yaml", YAML.as_bytes()).as_ref(), Ok(&expected));

    let mut variants: Vec<(&str, &str, Vec<u8>)> = Vec::new();
    for (file, text) in [("server.properties", PROPERTIES), ("server.yaml", YAML)] {
        let marked = format!("\u{feff}{text}");
        let mut latin_1 = format!("# Caf_\n{text}").into_bytes();
        latin_1[5] = 0xe9;

        variants.extend([
            (
                file,
                "UTF-8 with a byte-order mark",
                marked.clone().into_bytes(),
            ),
            (
                file,
                "UTF-16, little-endian",
                utf_16(&marked, u16::to_le_bytes),
            ),
            (
                file,
                "UTF-16, big-endian",
                utf_16(&marked, u16::to_be_bytes),
            ),
            (file, "Latin-1 in a comment", latin_1),
            (
                file,
                "UTF-8 in a comment",
                format!("# Café – “quoted”\n{text}").into_bytes(),
            ),
            (
                file,
                "line ends of Windows",
                text.replace('\n', "\r\n").into_bytes(),
            ),
            (
                file,
                "line ends of old Macs",
                text.replace('\n', "\r").into_bytes(),
            ),
            (
                file,
                "no line end at the end",
                text.trim_end().as_bytes().to_vec(),
            ),
            (
                file,
                "whitespace at line ends",
                text.replace('\n', " \t\n").into_bytes(),
            ),
            (file, "empty lines", text.replace('\n', "\n\n").into_bytes()),
        ]);
    }

    for name in ["server.YAML", "SERVER.YML", "server.Yml"] {
        variants.push((name, "letter case of the name", YAML.as_bytes().to_vec()));
    }

    let properties = |what, change: fn(&str) -> String| {
        ("server.properties", what, with_settings(PROPERTIES, change))
    };
    variants.extend([
        properties("spaces around =", |line| line.replacen('=', " = ", 1)),
        properties("tabs around =", |line| line.replacen('=', "\t=\t", 1)),
        properties("a colon for =", |line| line.replacen('=', ": ", 1)),
        properties("a space for =", |line| line.replacen('=', " ", 1)),
        properties("indented lines", |line| format!("  \t{line}")),
        properties("no-break spaces before names", |line| {
            format!("\u{a0}{line}")
        }),
        properties("no-break spaces after values", |line| {
            format!("{line}\u{a0}")
        }),
        properties("escapes as Java writes them", |line| {
            let (name, value) = line.split_once('=').unwrap();
            format!("{name}={}", value.replace(':', "\\:"))
        }),
        properties("escaped letters", |line| line.replace('o', "\\u006F")),
        properties("values on a line of their own", |line| {
            line.replacen('=', "=\\\n    ", 1)
        }),
        properties("entries on lines of their own", |line| {
            line.replace(',', ",\\\n  ")
        }),
    ]);

    let quoted = |quote: char| {
        with_settings(YAML, |line| match line.split_once(": ") {
            Some((name, value)) if !value.starts_with('[') => {
                format!("{name}: {quote}{value}{quote}")
            }
            _ => line.to_owned(),
        })
    };

    variants.push(("server.yaml", "double quotes", quoted('"')));
    variants.push(("server.yaml", "single quotes", quoted('\'')));
    variants.push((
        "server.yaml",
        "a document start",
        format!("---\n{YAML}").into_bytes(),
    ));

    for (file, what, bytes) in variants {
        assert_eq!(
            node(file, &bytes).as_ref(),
            Ok(&expected),
            "{file} with {what}"
        );
    }
}

#[test]
fn what_cannot_mean_the_same_node_is_explained() {
    let text = |change: &[(&str, &str)]| {
        change
            .iter()
            .fold(PROPERTIES.to_owned(), |text, (from, to)| {
                assert!(text.contains(from), "{from}");
                text.replace(from, to)
            })
    };

    let yaml = |from: &str, to: &str| {
        assert!(YAML.contains(from), "{from}");
        YAML.replace(from, to)
    };
    for (file, contents, words) in [
        (
            "server.properties",
            text(&[("node.id=1", "node.id=\"1\"")]),
            "the quotes are part of the value",
        ),
        (
            "server.properties",
            text(&[("node.id=1", "node.id=“1”")]),
            "the quotes are part of the value",
        ),
        (
            "server.properties",
            text(&[("node.id=1", "node.id=1 # the first")]),
            "a comment needs a line of its own",
        ),
        (
            "server.properties",
            text(&[("./data", "\"./data\"")]),
            "log.dirs: the quotes are part of the value",
        ),
        (
            "server.properties",
            text(&[("./data", "/data # big")]),
            "log.dirs: the value includes the text after #",
        ),
        (
            "server.properties",
            text(&[("./data", "/größe")]),
            "for /größe, save the file with a byte-order mark",
        ),
        (
            "server.properties",
            text(&[("./data", "C:\\kafka\\data")]),
            "so the value is \"C:kafkadata\"",
        ),
        (
            "server.properties",
            text(&[("./data", "C:\\users\\data")]),
            "write \\\\ for a backslash",
        ),
        (
            "server.properties",
            text(&[("./data", "C:/data")]),
            "C:/data is a path of Windows",
        ),
        (
            "server.properties",
            text(&[("num.partitions", "num_partitions")]),
            "did you mean num.partitions?",
        ),
        (
            "server.properties",
            YAML.to_owned(),
            "name the file .yaml if it is YAML",
        ),
        (
            "server.yaml",
            PROPERTIES.to_owned(),
            "lines of the form name=value belong in a .properties file",
        ),
        (
            "server.yaml",
            yaml("node.id: 1", "node.id: “1”"),
            "the quotes are part of the value",
        ),
        (
            "server.yaml",
            yaml("  dirs: ", "\tdirs: "),
            "is indented with a tab",
        ),
        (
            "server.yaml",
            yaml("./data", "\"C:\\kafka\""),
            "use single quotes",
        ),
        (
            "server.yaml",
            yaml("./data", "C:\\kafka"),
            "C:\\kafka is a path of Windows",
        ),
    ] {
        let said = match node(file, contents.as_bytes()) {
            Ok((_, warnings)) => warnings.join("\n"),
            Err(errors) => errors,
        };
        assert!(said.contains(words), "{words}: {said}");
    }

    let (_, warnings) = node(
        "server.properties",
        text(&[("node.id=1", "node.id=1\nssl.key.password=a\\bc")]).as_bytes(),
    )
    .unwrap();
    assert!(
        warnings
            .iter()
            .any(|warning| warning.contains("\"[hidden]\"")),
        "{warnings:?}"
    );

    let mut latin_1 = yaml("./data", "/gr_e").into_bytes();
    let position = latin_1
        .windows(5)
        .position(|window| window == b"/gr_e")
        .unwrap();
    latin_1[position + 3] = 0xfc;

    assert!(
        node("server.yaml", &latin_1)
            .unwrap_err()
            .contains("log.dirs contains characters that are not UTF-8")
    );

    let latin_1 = text(&[("./data", "/gr_e")])
        .replace('_', "\u{fc}")
        .chars()
        .map(|c| c as u8)
        .collect::<Vec<_>>();
    let (config, warnings) = node("server.properties", &latin_1).unwrap();
    assert_eq!(
        (config.log_dirs[0].to_str(), warnings),
        (Some("/grüe"), Vec::new())
    );
}
