//! The options `--add-scram` and `--add-scram-file` of `dohle storage format`:
//! `SCRAM-SHA-512=[name=alice,password=secret]`.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dohle_protocol::records::metadata::UserScramCredentialRecord;
use dohle_seams::Randomness;
use dohle_security::scram::{ITERATIONS_MAX, ITERATIONS_MIN, ScramHash};

const SALT_BYTES: usize = 32;

/// Reads the credentials in a file or a pipe.
pub(crate) fn read_file(
    path: &Path,
    randomness: &dyn Randomness,
) -> anyhow::Result<Vec<UserScramCredentialRecord>> {
    #[expect(clippy::disallowed_methods, reason = "a Disk cannot read pipes")]
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    parse_lines(&bytes, randomness).with_context(|| path.display().to_string())
}

/// Parses a credential on each line, except for empty lines and comments.
fn parse_lines(
    bytes: &[u8],
    randomness: &dyn Randomness,
) -> anyhow::Result<Vec<UserScramCredentialRecord>> {
    let text = dohle_config::unicode_text(bytes)?.replace("\r\n", "\n");
    let mut credentials = Vec::new();
    for (number, line) in (1_usize..).zip(text.split(['\n', '\r']).map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        // No user could log in with a password that was misread.
        ensure!(
            !line.contains(char::REPLACEMENT_CHARACTER),
            "line {number} is not UTF-8: save the file as UTF-8"
        );

        credentials.push(parse(line, randomness).with_context(|| format!("line {number}"))?);
    }

    ensure!(!credentials.is_empty(), "the file has no credential");

    Ok(credentials)
}

/// Parses a credential. Instead of the password, `saltedpassword` may be given together with `salt`, both in base64.
pub(crate) fn parse(
    text: &str,
    randomness: &dyn Randomness,
) -> anyhow::Result<UserScramCredentialRecord> {
    let (mechanism, rest) = text
        .split_once('=')
        .context("--add-scram: '=' is missing after the mechanism")?;
    let hash = ScramHash::from_mechanism(mechanism.trim());
    let hash = hash.with_context(|| {
        format!("--add-scram: {mechanism} is neither SCRAM-SHA-256 nor SCRAM-SHA-512")
    })?;

    let inner = rest
        .trim()
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let inner = inner.context("--add-scram: the attributes must be in square brackets")?;
    let mut name = None;
    let mut password = None;

    let mut salted = None;
    let mut salt = None;
    let mut iterations = ITERATIONS_MIN;
    for attribute in inner.split(',') {
        let (key, value) = attribute
            .split_once('=')
            .context("--add-scram: an attribute has no value")?;
        let value = value.trim().trim_matches('"');

        match key.trim().to_ascii_lowercase().as_str() {
            "name" => name = Some(value.to_owned()),
            "password" => password = Some(value.to_owned()),
            "iterations" => {
                iterations = value
                    .parse()
                    .context("--add-scram: iterations is not a number")?
            }
            "salt" => {
                salt = Some(
                    STANDARD
                        .decode(value)
                        .context("--add-scram: salt is not in base64")?,
                )
            }
            "saltedpassword" => {
                salted = Some(
                    STANDARD
                        .decode(value)
                        .context("--add-scram: saltedpassword is not in base64")?,
                );
            }
            other => bail!("--add-scram: there is no attribute {other}"),
        }
    }

    let name = name
        .filter(|name| !name.is_empty())
        .context("--add-scram: you must supply 'name'")?;
    ensure!(
        (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations),
        "--add-scram: the 'iterations' value must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}"
    );

    let (salt, salted) = match (password, salted, salt) {
        (Some(password), None, salt) => {
            ensure!(
                !password.is_empty(),
                "--add-scram: the password must not be empty"
            );

            let salt = salt.unwrap_or_else(|| {
                let mut salt = vec![0; SALT_BYTES];
                randomness.fill(&mut salt);
                salt
            });
            let salted = hash.salted_password(&password, &salt, iterations);
            (salt, salted)
        }
        (None, Some(salted), Some(salt)) => (salt, salted),
        (None, Some(_), None) => bail!("--add-scram: you must supply 'salt' with 'saltedpassword'"),
        _ => bail!("--add-scram: you must supply one of 'password' or 'saltedpassword'"),
    };

    ensure!(
        !salted.is_empty(),
        "--add-scram: the salted password must not be empty"
    );

    let keys = hash.keys(&salted, &salt, iterations);
    Ok(UserScramCredentialRecord {
        name,
        mechanism: hash.code(),
        salt: salt.into(),
        stored_key: keys.stored_key.into(),
        server_key: keys.server_key.into(),
        iterations: i32::try_from(iterations)?,
    })
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SeededRandomness;

    use super::*;

    #[test]
    fn credential_is_that_of_the_password() {
        let randomness = SeededRandomness::new(1);
        let made = parse(
            "SCRAM-SHA-512=[name=alice,iterations=8192,password=s3cret]",
            &randomness,
        )
        .unwrap();
        assert_eq!(
            (
                made.name.as_str(),
                made.mechanism,
                made.iterations,
                made.salt.len()
            ),
            ("alice", 2, 8192, 32)
        );

        let salted = ScramHash::Sha512.salted_password("s3cret", &made.salt, 8192);
        let salt = STANDARD.encode(&made.salt);
        let salted = STANDARD.encode(salted);
        let text = format!(
            "SCRAM-SHA-512=[name=alice,iterations=8192,salt=\"{salt}\",saltedpassword=\"{salted}\"]"
        );
        assert_eq!(parse(&text, &randomness).unwrap(), made);
    }

    #[test]
    fn file_has_a_credential_on_each_line() {
        let first = "SCRAM-SHA-256=[name=ada,password=gr\u{fc}n]";
        let second = "SCRAM-SHA-512=[name=bob,password=b c]";

        let randomness = SeededRandomness::new(1);
        let expected = [first, second].map(|text| parse(text, &randomness).unwrap());
        let from_windows = format!("\u{feff}# Users\r\n{first} \r\n\r\n{second}");
        for bytes in [
            format!("{first}\n{second}\n").into_bytes(),
            format!("{first}\r{second}\r").into_bytes(),
            from_windows
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
            from_windows.into_bytes(),
        ] {
            assert_eq!(
                parse_lines(&bytes, &SeededRandomness::new(1)).unwrap(),
                expected
            );
        }
    }

    #[test]
    fn mistakes_in_a_file_are_named_with_their_line() {
        for (bytes, words) in [
            (
                &b"# Users\r\n\r\nSCRAM-SHA-256=[name=a]"[..],
                "line 3: --add-scram: you must supply one of",
            ),
            (
                b"SCRAM-SHA-256=[name=a,password=gr\xfcn]",
                "line 1 is not UTF-8",
            ),
            (b"# Users\n", "has no credential"),
        ] {
            let error = format!(
                "{:#}",
                parse_lines(bytes, &SeededRandomness::new(1)).unwrap_err()
            );
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, words) in [
            ("PLAIN=[name=a,password=b]", "neither SCRAM-SHA-256"),
            ("SCRAM-SHA-256=name=a,password=b", "square brackets"),
            ("SCRAM-SHA-256=[password=b]", "supply 'name'"),
            ("SCRAM-SHA-256=[name=a,password=]", "must not be empty"),
            (
                "SCRAM-SHA-256=[name=a,salt=c2FsdA==,saltedpassword=]",
                "must not be empty",
            ),
            ("SCRAM-SHA-256=[name=a]", "one of 'password'"),
            (
                "SCRAM-SHA-256=[name=a,password=b,iterations=7]",
                "from 4096",
            ),
            ("SCRAM-SHA-256=[name=a,pass=b]", "no attribute pass"),
        ] {
            assert!(
                parse(text, &SeededRandomness::new(1))
                    .unwrap_err()
                    .to_string()
                    .contains(words),
                "{text}"
            );
        }
    }
}
