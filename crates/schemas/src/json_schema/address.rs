//! The addresses in `$id` and `$ref` (RFC 3986), and JSON pointers (RFC 6901).

/// Resolves an address without a fragment. The base may be relative itself, as the name of a reference often is.
pub(super) fn resolve(base: &str, address: &str) -> String {
    if address.is_empty() {
        return base.to_owned();
    }
    if !scheme(address).is_empty() {
        return address.to_owned();
    }
    if address.starts_with("//") {
        return format!("{}{address}", scheme(base));
    }

    let (origin, base_path) = split_origin(base);
    let base_path = base_path
        .split_once('?')
        .map_or(base_path, |(path, _)| path);
    let directory = match base_path.rfind('/') {
        _ if address.starts_with('/') => "",
        Some(slash) => &base_path[..=slash],
        None if origin.contains("//") => "/",
        None => "",
    };

    format!("{origin}{}", without_dots(&format!("{directory}{address}")))
}

/// The scheme with its colon, or nothing.
fn scheme(address: &str) -> &str {
    let end = address
        .find([':', '/', '?'])
        .filter(|at| address[*at..].starts_with(':'));
    end.map_or("", |colon| &address[..=colon])
}

/// Splits an address after its scheme and authority.
fn split_origin(address: &str) -> (&str, &str) {
    let scheme_end = scheme(address).len();
    let authority = address[scheme_end..].strip_prefix("//");
    let authority_bytes = authority.map_or(0, |it| "//".len() + it.find('/').unwrap_or(it.len()));
    address.split_at(scheme_end + authority_bytes)
}

fn without_dots(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match (segment, segments.as_slice()) {
            (".", _) | ("..", [""]) => {}
            ("..", [.., last]) if *last != ".." => segments.truncate(segments.len() - 1),
            _ => segments.push(segment),
        }
    }

    segments.join("/")
}

/// Replaces the escapes with `%` in a fragment. A `%` that begins none stands for itself.
pub(super) fn decode_fragment(fragment: &str) -> String {
    percent_encoding::percent_decode_str(fragment)
        .decode_utf8_lossy()
        .into_owned()
}

/// The name that a token of a pointer stands for.
pub(super) fn unescape_token(token: &str) -> String {
    token.replace("~1", "/").replace("~0", "~")
}

/// A step from a value to one of its parts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Token<'a> {
    Name(&'a str),
    Index(usize),
}

/// A pointer for a message. Long names and the middle of a long pointer are left out.
pub(super) fn pointer(tokens: &[Token<'_>]) -> String {
    const TOKENS_AT_EACH_END: usize = 12;

    let print = |tokens: &[Token<'_>]| -> String {
        let printed = tokens.iter().map(|token| match token {
            Token::Name(name) => format!(
                "/{}",
                format!("{name:.100}").replace('~', "~0").replace('/', "~1")
            ),
            Token::Index(index) => format!("/{index}"),
        });

        printed.collect()
    };

    if tokens.len() <= 2 * TOKENS_AT_EACH_END {
        return format!("#{}", print(tokens));
    }

    format!(
        "#{}/...{}",
        print(&tokens[..TOKENS_AT_EACH_END]),
        print(&tokens[tokens.len() - TOKENS_AT_EACH_END..])
    )
}
