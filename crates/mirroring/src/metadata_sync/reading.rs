//! The requests to the source.

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::ConfigSource;
use dohle_metadata::config_resource_type::{GROUP, TOPIC};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_acls_response::DescribeAclsResource;
use dohle_protocol::messages::describe_client_quotas_response::EntryData;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use dohle_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeConfigsRequest, DescribeMirrorsRequest, DescribeMirrorsResponse,
    ListConfigResourcesRequest, ListGroupsRequest,
};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

use super::{COPIES_MAX, SyncError};
use crate::source::{SourceCluster, SourceError};

const RESOURCES_PER_REQUEST: usize = 200;
const REQUESTS_IN_FLIGHT: usize = 4;
/// The code in a filter of ACLs that matches everything.
const ANY: i8 = 1;
/// The limit of the names and values of all groups' settings together.
const GROUP_CONFIGS_BYTES_MAX: usize = 8 << 20;

/// The settings that each group has of its own, or why they are unknown.
pub(super) type GroupConfigs = BTreeMap<String, Result<Vec<(String, String)>, SyncError>>;

type ConfigAnswers<'a> = BoxStream<'a, Result<Vec<DescribeConfigsResult>, SyncError>>;

fn if_supported<T>(answer: Result<T, SourceError>) -> Result<Option<T>, SourceError> {
    match answer {
        Err(SourceError::Unsupported(_)) => Ok(None),
        answer => answer.map(Some),
    }
}

/// The mirrors that the source has itself. `None` if it cannot have any.
///
/// # Errors
/// If there is no response. Its error code is left to the caller.
pub(crate) async fn read_source_mirrors(
    source: &SourceCluster,
) -> Result<Option<DescribeMirrorsResponse>, SourceError> {
    if_supported(source.ask(None, &DescribeMirrorsRequest::default()).await)
}

/// Reads the settings of topics. The responses are large, so the caller takes them one by one.
pub(super) fn topic_configs(source: &SourceCluster, names: Vec<String>) -> ConfigAnswers<'_> {
    configs(source, TOPIC, names)
}

fn configs(source: &SourceCluster, resource_type: i8, names: Vec<String>) -> ConfigAnswers<'_> {
    let resource = move |resource_name| DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
    };
    let answers = stream::iter(names)
        .map(resource)
        .chunks(RESOURCES_PER_REQUEST)
        .map(move |resources| async move {
            let request = DescribeConfigsRequest {
                resources,
                ..Default::default()
            };
            let answer = source.ask(None, &request).await;
            answer
                .map(|response| response.results)
                .map_err(SyncError::from)
        });

    answers.buffered(REQUESTS_IN_FLIGHT).boxed()
}

/// The effective settings of a resource.
pub(super) fn described(
    result: DescribeConfigsResult,
) -> Result<Vec<DescribeConfigsResourceResult>, SyncError> {
    SyncError::check(result.error_code, "DescribeConfigs")?;
    if result.configs.is_empty() {
        Err(SyncError::NoSettings)
    } else {
        Ok(result.configs)
    }
}

/// Reads all ACLs. `None` if the source has no authorizer.
pub(super) async fn acls(
    source: &SourceCluster,
) -> Result<Option<Vec<DescribeAclsResource>>, SyncError> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };

    let response = source.ask(None, &request).await?;
    if response.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(None);
    }

    SyncError::check(response.error_code, "Describe").map(|()| Some(response.resources))
}

pub(super) async fn quotas(source: &SourceCluster) -> Result<Vec<EntryData>, SyncError> {
    let answer = if_supported(
        source
            .ask(None, &DescribeClientQuotasRequest::default())
            .await,
    );
    let response = answer?.ok_or(SyncError::QuotasUnsupported)?;
    SyncError::check(response.error_code, "DescribeConfigs")?;

    Ok(response.entries.unwrap_or_default())
}

/// Reads the settings of the mirror's groups that may have any, and of the given ones.
pub(super) async fn group_configs(
    source: &SourceCluster,
    mut groups: BTreeSet<String>,
) -> Result<GroupConfigs, SyncError> {
    // Settings of groups came with Kafka 4.0, and so did this version.
    let version = source
        .version_of::<ConsumerGroupDescribeRequest>(None)
        .await;
    if if_supported(version)? < Some(1) {
        return Ok(GroupConfigs::new());
    }

    groups.extend(configured_groups(source).await?);
    groups.retain(|group| source.config().includes_group(group));

    if groups.len() > COPIES_MAX {
        return Err(SyncError::TooManyGroups);
    }

    let mut found = GroupConfigs::new();
    let mut size_bytes = 0;
    let mut answers = configs(source, GROUP, groups.iter().cloned().collect());
    while let Some(results) = answers.next().await {
        for result in results? {
            let Some(group) = groups.take(&result.resource_name) else {
                continue;
            };

            let own = described(result).map(|configs| -> Vec<(String, String)> {
                let own = configs
                    .into_iter()
                    .filter(|it| it.config_source == ConfigSource::Group.code());
                own.filter_map(|it| Some((it.name, it.value?))).collect()
            });

            size_bytes += own
                .iter()
                .flatten()
                .map(|(name, value)| group.len() + name.len() + value.len())
                .sum::<usize>();
            found.insert(group, own);
        }

        if size_bytes > GROUP_CONFIGS_BYTES_MAX {
            return Err(SyncError::SettingsTooLarge {
                bytes_max: GROUP_CONFIGS_BYTES_MAX,
            });
        }
    }

    found.extend(
        groups
            .into_iter()
            .map(|group| (group, Err(SyncError::Omitted))),
    );

    Ok(found)
}

/// The groups with settings. Before Kafka 4.1, or without the right to list them, those to which settings can apply.
async fn configured_groups(source: &SourceCluster) -> Result<Vec<String>, SyncError> {
    let version = source.version_of::<ListConfigResourcesRequest>(None).await;
    if version.is_ok_and(|version| version >= 1) {
        let request = ListConfigResourcesRequest {
            resource_types: vec![GROUP],
        };
        let response = source.ask(None, &request).await?;
        if response.error_code == ErrorCode::None.code() {
            return Ok(response
                .config_resources
                .into_iter()
                .map(|it| it.resource_name)
                .collect());
        }
    }

    let lists = stream::iter(source.brokers()).map(move |broker| async move {
        source
            .ask(Some(broker), &ListGroupsRequest::default())
            .await
    });
    let mut lists = lists.buffered(REQUESTS_IN_FLIGHT).boxed();
    let mut groups = Vec::new();
    while let Some(list) = lists.next().await {
        let list = list?;
        SyncError::check(list.error_code, "Describe")?;

        let modern = list
            .groups
            .into_iter()
            .filter(|group| !group.group_type.eq_ignore_ascii_case("classic"));
        groups.extend(modern.map(|group| group.group_id));

        if groups.len() > COPIES_MAX {
            return Err(SyncError::TooManyGroups);
        }
    }

    Ok(groups)
}
