//! Rewrites BER, which PKCS12 permits and Bouncy Castle writes, as DER, which the library for such stores reads.

use der::asn1::ObjectIdentifier;
use x509_parser::asn1_rs::{Any, Class, FromBer, Tag, ToDer};

/// The type of content that is neither signed nor encrypted. In a store, its bytes are encoded elements again.
pub(crate) const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
/// The maximum depth of elements. Stores have about 20 levels.
const DEPTH_MAX: usize = 40;

/// What becomes of the bytes in content of the type [`DATA`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Data {
    /// The bytes stay as the MAC of the store covers them.
    Kept,
    Rewritten,
}

/// Gives the first element and all within it definite lengths, and joins strings that come in pieces. `None` if it is
/// malformed.
pub(crate) fn to_der(bytes: &[u8], data: Data) -> Option<Vec<u8>> {
    rewritten(Any::from_ber(bytes).ok()?.1, data, DEPTH_MAX)
}

fn rewritten(element: Any<'_>, data: Data, depth_left: usize) -> Option<Vec<u8>> {
    let depth_left = depth_left.checked_sub(1)?;

    if element.header.is_primitive() {
        return element.to_der_vec().ok();
    }
    if is_octet_string(&element) {
        return as_primitive(&element, &joined(&element, depth_left)?);
    }

    let content = match children(&element)?.as_slice() {
        [kind, content] if is_data(kind) && data == Data::Rewritten => {
            let inner = rewritten(
                Any::from_ber(&joined(content, depth_left)?).ok()?.1,
                data,
                depth_left,
            )?;
            let string = Any::from_tag_and_data(Tag::OctetString, &inner)
                .to_der_vec()
                .ok()?;

            [
                kind.to_der_vec().ok()?,
                Any::new(content.header.clone(), &string)
                    .to_der_vec()
                    .ok()?,
            ]
            .concat()
        }
        // Encrypted content is a string, too, but its tag does not say so.
        [kind, algorithm, encrypted] if is_data(kind) => {
            let encrypted = as_primitive(encrypted, &joined(encrypted, depth_left)?)?;
            [
                kind.to_der_vec().ok()?,
                rewritten(algorithm.clone(), data, depth_left)?,
                encrypted,
            ]
            .concat()
        }
        children => {
            let children = children
                .iter()
                .map(|child| rewritten(child.clone(), data, depth_left));
            children.collect::<Option<Vec<_>>>()?.concat()
        }
    };

    Any::new(element.header, &content).to_der_vec().ok()
}

pub(crate) fn children<'a>(element: &Any<'a>) -> Option<Vec<Any<'a>>> {
    let mut children = Vec::new();
    let mut rest = element.data;
    while !rest.is_empty() {
        let child;
        (rest, child) = Any::from_ber(rest).ok()?;
        children.push(child);
    }

    Some(children)
}

/// The bytes of a string, which may come in pieces, and those again.
fn joined(string: &Any<'_>, depth_left: usize) -> Option<Vec<u8>> {
    if string.header.is_primitive() {
        return Some(string.data.to_vec());
    }

    let mut bytes = Vec::new();
    for piece in children(string)? {
        bytes.extend(joined(
            &Some(piece).filter(is_octet_string)?,
            depth_left.checked_sub(1)?,
        )?);
    }

    Some(bytes)
}

fn as_primitive(element: &Any<'_>, content: &[u8]) -> Option<Vec<u8>> {
    Any::new(element.header.clone().with_constructed(false), content)
        .to_der_vec()
        .ok()
}

fn is_octet_string(element: &Any<'_>) -> bool {
    (element.class(), element.tag()) == (Class::Universal, Tag::OctetString)
}

fn is_data(element: &Any<'_>) -> bool {
    (element.class(), element.tag(), element.data) == (Class::Universal, Tag::Oid, DATA.as_bytes())
}
