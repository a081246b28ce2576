//! Answers the requests of S3 that a broker makes. It checks conditions, but neither signatures nor checksums.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use anyhow::Result;

use super::link::{Head, Link};
use super::{BUCKET, CHUNK_SUFFIX, Chunks, Contents, DELAY, Object};

enum Response {
    /// A status and XML.
    Text(u16, String),
    /// The version of a new object.
    Written(String),
    Found(Object),
}

fn refusal(status: u16, code: &str) -> Response {
    Response::Text(status, format!("<Error><Code>{code}</Code></Error>"))
}

/// Answers the next request of a connection.
pub(super) fn answer(link: &mut Link, contents: &Contents) -> Result<()> {
    let head = link.read_head()?;
    let (path, query) = head.word(1).split_once('?').unwrap_or((head.word(1), ""));
    let key = path
        .trim_start_matches('/')
        .strip_prefix(BUCKET)
        .unwrap_or_default()
        .trim_start_matches('/');
    let response = match (head.word(0), key) {
        ("GET", "") => list(contents, query),
        ("GET", _) => contents
            .objects()
            .get(key)
            .cloned()
            .map_or_else(|| refusal(404, "NoSuchKey"), Response::Found),
        ("PUT", _) => put(link, contents, key, &head)?,
        ("POST", "") => delete(link, contents, &head)?,
        _ => refusal(501, "NotImplemented"),
    };

    std::thread::sleep(DELAY);

    let start = |status: u16, size_bytes: usize| {
        format!("HTTP/1.1 {status} \r\nContent-Length: {size_bytes}\r\n")
    };

    match response {
        Response::Text(status, text) => {
            link.write(&format!("{}\r\n{text}", start(status, text.len())))
        }
        Response::Written(version) => {
            link.write(&format!("{}ETag: {version}\r\n\r\n", start(200, 0)))
        }
        Response::Found(Object {
            file,
            size_bytes,
            version,
        }) => {
            if key.ends_with(CHUNK_SUFFIX) {
                contents
                    .served_chunk_bytes
                    .fetch_add(size_bytes, Ordering::Relaxed);
            }

            link.write(&format!(
                "{}ETag: {version}\r\n\r\n",
                start(200, size_bytes)
            ))?;

            link.write_body(size_bytes, &file)
        }
    }
}

fn put(link: &mut Link, contents: &Contents, key: &str, head: &Head) -> Result<Response> {
    let object = Object::new(head.body_bytes()?)?;

    if contents.chunks == Chunks::Counted && key.ends_with(CHUNK_SUFFIX) {
        link.skip_body(object.size_bytes)?;
    } else {
        link.read_body(object.size_bytes, &mut &*object.file)?;
    }

    let mut objects = contents.objects();
    let former = objects.get(key).map(|former| former.version.as_str());
    if head.header("if-none-match").and(former).is_some()
        || head.header("if-match").is_some_and(|it| Some(it) != former)
    {
        return Ok(refusal(412, "PreconditionFailed"));
    }

    objects.insert(key.to_owned(), object.clone());
    Ok(Response::Written(object.version))
}

/// Lists objects. Without a delimiter, it includes those in all subfolders. A broker looks for its uploads in that way.
fn list(contents: &Contents, query: &str) -> Response {
    let parameter = |name: &str| {
        let value = query
            .split('&')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
        Some(value.replace("%2F", "/"))
    };

    let prefix = parameter("prefix").unwrap_or_default();
    let delimiter = parameter("delimiter");
    let entry = |(key, Object { size_bytes, .. }): (&String, &Object)| {
        let time = "<LastModified>2000-01-01T00:00:00Z</LastModified>";
        let name = key.strip_prefix(&prefix)?;
        let folder = delimiter
            .as_deref()
            .and_then(|delimiter| Some(&name[..name.find(delimiter)? + delimiter.len()]));

        Some(match folder {
            Some(folder) => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}</Prefix></CommonPrefixes>")
            }
            None => format!("<Contents><Key>{key}</Key><Size>{size_bytes}</Size>{time}</Contents>"),
        })
    };

    let entries: BTreeSet<String> = contents.objects().iter().filter_map(entry).collect();
    Response::Text(
        200,
        format!(
            "<ListBucketResult>{}</ListBucketResult>",
            String::from_iter(entries)
        ),
    )
}

fn delete(link: &mut Link, contents: &Contents, head: &Head) -> Result<Response> {
    let mut body = Vec::new();
    let mut deleted = String::new();
    link.read_body(head.body_bytes()?, &mut body)?;

    for (key, _) in str::from_utf8(&body)?
        .split("<Key>")
        .filter_map(|rest| rest.split_once("</Key>"))
    {
        contents.objects().remove(key);
        deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
    }

    Ok(Response::Text(
        200,
        format!("<DeleteResult>{deleted}</DeleteResult>"),
    ))
}
