//! The contract of a bucket, and what the tests of the stores share.

mod clouds;
mod credentials;
mod directory;
mod server;
mod settings;
mod simulated;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{Bucket, BucketError, BucketSettings, Listing, SettingsError, check};

/// Takes `name=value`, separated by spaces. Names in upper case are variables, and `^` in a value is a space.
fn parse(text: &str) -> Result<BucketSettings, SettingsError> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    let pairs = pairs.map(|(name, value)| (name.to_owned(), value.replace('^', " ")));
    let (values, variables) = pairs.partition(|(name, _)| name.starts_with(char::is_lowercase));
    BucketSettings::parse(values, variables)
}

fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// All secrets in the tests contain the word.
#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl std::error::Error>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(
        error.contains(expected) && !error.contains("SECRET"),
        "{error:?} does not fit {expected:?}"
    );
}

/// Takes several handles of one empty bucket, and leaves it empty.
async fn keeps_the_contract(handles: &[Arc<dyn Bucket>]) {
    let bucket = &*handles[0];
    assert!(bucket.get("a/missing").await.unwrap().is_none());
    assert_eq!(bucket.list("a").await.unwrap(), Listing::default());

    for key in ["", "/a", "a/", "a//b", "../a", "a b"] {
        assert_fails(bucket.put(key, Bytes::new()).await, "no valid key");
    }

    let keys = strings(&["a/b-1/x", "a/b/c/x", "a/y", "a/x.log", "ab/x", "top"]);
    for (index, key) in keys.iter().enumerate() {
        let bytes = Bytes::from(key.repeat(index * 10_000));
        bucket.put(key, bytes.clone()).await.unwrap();
        assert_eq!(bucket.get(key).await.unwrap().unwrap().bytes, bytes);
    }

    let listing = |folders, objects| {
        Ok(Listing {
            folders: strings(folders),
            objects: strings(objects),
        })
    };

    assert_eq!(
        bucket.list("a").await,
        listing(&["b", "b-1"], &["x.log", "y"])
    );
    assert_eq!(bucket.list("").await, listing(&["a", "ab"], &["top"]));

    let mut walked = Vec::new();
    bucket
        .walk("a", &mut |name, size_bytes| {
            walked.push(format!("{name} {size_bytes}"))
        })
        .await
        .unwrap();

    walked.sort();
    assert_eq!(
        walked,
        ["b-1/x 0", "b/c/x 70000", "x.log 210000", "y 60000"]
    );

    let mut expected = None;
    for round in 0..10 {
        let content = |writer| Bytes::from(format!("{round} {writer}"));
        let write = |writer: usize| {
            handles[writer % handles.len()].put_if("c/race", content(writer), expected.as_ref())
        };
        let results = join_all((0..6).map(write)).await;
        let conflicts = results
            .iter()
            .filter(|result| matches!(result, Err(BucketError::Conflict(_))));
        assert_eq!(conflicts.count(), 5, "{results:?}");

        let winner = results.iter().position(Result::is_ok).unwrap();
        let object = bucket.get("c/race").await.unwrap().unwrap();
        assert_eq!(
            (object.bytes, Ok(&object.version)),
            (content(winner), results[winner].as_ref())
        );

        expected = Some(object.version);
    }

    check(bucket, "c/race").await.unwrap();

    let revived = bucket
        .put_if("c/race", Bytes::new(), expected.as_ref())
        .await;
    assert_eq!(revived, Err(BucketError::Conflict("c/race".to_owned())));

    bucket.delete(&[]).await.unwrap();
    bucket.delete(&keys[..2]).await.unwrap();
    assert_eq!(bucket.list("a").await.unwrap().objects, ["x.log", "y"]);

    bucket.delete(&keys).await.unwrap();

    for key in &keys {
        assert!(bucket.get(key).await.unwrap().is_none());
    }
}
