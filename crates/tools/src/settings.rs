//! Reads and changes the settings of topics, brokers and other resources.

use std::collections::BTreeMap;

use dohle_client::{ClientError, Cluster, Route};
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use dohle_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use crate::java;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// The settings of resources that every broker knows, by the name of the resource.
pub(crate) async fn describe(
    cluster: &mut Cluster,
    resource_type: i8,
    names: &[String],
) -> Result<BTreeMap<String, Vec<DescribeConfigsResourceResult>>, ClientError> {
    cluster.begin("describeConfigs");
    let resource = |name: &String| DescribeConfigsResource {
        resource_type,
        resource_name: name.clone(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: names.iter().map(resource).collect(), ..Default::default() };
    let mut configs = BTreeMap::new();
    for result in cluster.call(Route::Any, &request).await?.results {
        ClientError::check(result.error_code, result.error_message.as_deref())?;
        configs.insert(result.resource_name, java::hash_order(result.configs, |config| &config.name));
    }
    Ok(configs)
}

/// The change that gives the settings of a resource these values. `None` deletes a setting.
pub(crate) fn change<'a>(
    resource_type: i8,
    name: &str,
    values: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> AlterConfigsResource {
    let configs = values.into_iter().map(|(name, value)| AlterableConfig {
        name: name.to_owned(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(str::to_owned),
    });
    AlterConfigsResource { resource_type, resource_name: name.to_owned(), configs: configs.collect() }
}

/// Applies changes. Returns the first error; other resources may have changed.
pub(crate) async fn alter(
    cluster: &mut Cluster,
    route: Route,
    resources: Vec<AlterConfigsResource>,
) -> Result<(), ClientError> {
    cluster.begin("incrementalAlterConfigs");
    let altered = cluster.call(route, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await?;
    altered.responses.iter().try_for_each(|it| ClientError::check(it.error_code, it.error_message.as_deref()))
}
