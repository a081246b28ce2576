//! What a client may learn about consumer, share and streams groups.

use std::collections::BTreeSet;

use dohle_protocol::ErrorCode;
use dohle_security::{Operation, ResourceType};

use super::authorized_operations::GROUP_OPERATIONS;
use crate::authorization::access::Access;

/// The description of a group in a response.
pub(super) trait Description: Default {
    /// The message for a client that may not see all topics of the group.
    const HIDDEN: &str =
        "The group has described topic(s) that the client is not authorized to describe.";

    /// The names of the topics that the group uses.
    fn topics(&self) -> BTreeSet<&String>;

    /// The fields that all kinds of groups have.
    fn fields(&mut self) -> Fields<'_>;
}

/// The fields that the descriptions of all kinds of groups have.
pub(super) struct Fields<'a> {
    pub(super) group_id: &'a mut String,
    pub(super) error_code: &'a mut i16,
    pub(super) error_message: &'a mut Option<String>,
    pub(super) authorized_operations: &'a mut i32,
}

/// Takes the groups that the client may not describe out of a request. The result completes the response.
pub(super) fn authorize<G: Description>(
    group_ids: &mut Vec<String>,
    access: &Access,
) -> impl FnOnce(&mut Vec<G>) + Send + use<G> {
    let is_denied = |id: &mut String| !access.group(Operation::Describe, id);
    let denied: Vec<String> = group_ids.extract_if(.., is_denied).collect();
    let access = access.clone();

    move |groups| {
        for group in groups.iter_mut() {
            restrict(group, &access);
        }

        groups.splice(..0, refusals(denied, ErrorCode::GroupAuthorizationFailed));
    }
}

/// Answers for each of these groups with an error.
pub(super) fn refusals<G: Description>(group_ids: Vec<String>, error: ErrorCode) -> Vec<G> {
    let refuse = |group_id| refusal(group_id, error, None);
    group_ids.into_iter().map(refuse).collect()
}

/// Gives each described group all operations. With ACLs, [`authorize`] then leaves those of the client.
pub(super) fn include_operations<G: Description>(groups: &mut [G]) {
    for fields in groups.iter_mut().map(G::fields) {
        if *fields.error_code == ErrorCode::None.code() {
            *fields.authorized_operations = GROUP_OPERATIONS;
        }
    }
}

fn refusal<G: Description>(group_id: String, error: ErrorCode, message: Option<&str>) -> G {
    let mut group = G::default();
    let fields = group.fields();
    *fields.group_id = group_id;
    *fields.error_code = error.code();
    *fields.error_message = message.map(str::to_owned);

    group
}

/// Hides a group that uses a topic which the client may not see.
fn restrict<G: Description>(group: &mut G, access: &Access) {
    let is_visible = |name: &String| access.topic(Operation::Describe, name);
    let sees_all = group.topics().into_iter().all(is_visible);
    let fields = group.fields();

    if !sees_all {
        let group_id = std::mem::take(fields.group_id);
        let error = ErrorCode::TopicAuthorizationFailed;
        *group = refusal(group_id, error, Some(G::HIDDEN));
    } else if *fields.authorized_operations != i32::MIN {
        *fields.authorized_operations =
            access.operations(GROUP_OPERATIONS, ResourceType::Group, fields.group_id);
    }
}
