//! Asks the authorizer what the client of a request may do. The node that the client is connected to decides first. A
//! request for the controller is checked there again, because the ACLs of a broker may be out of date.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dohle_config::ServerConfig;
use dohle_group_coordinator::TopicFilter;
use dohle_metadata::{Image, TopicImage};
use dohle_model::{TopicId, Uuid};
use dohle_network::{Connection, Occurrences, RecentEvents, shortened};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::Environment;
use dohle_security::{
    Acls, AuthorizationResult, Authorizer, CLUSTER_NAME, ClientIdentity, Operation, Principal,
    Reason, ResourceType,
};

use crate::authorization::audit_log::{AuditLog, Decision};
use crate::authorization::denials::{Denial, denying_acl};

/// Kafka's logger of denials, which its users look for.
const LOGGER: &str = "kafka.authorizer.logger";

/// Operations that change something. The audit log has them even if they are allowed.
const CHANGES: [Operation; 5] = [
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::AlterConfigs,
    Operation::CreateTokens,
];

/// A node's authorizer, and the log of its decisions.
#[derive(Debug)]
pub(crate) struct AuditedAuthorizer {
    standard: Authorizer,
    audit_log: Option<Arc<AuditLog>>,
    denials: Arc<RecentEvents<Denial>>,
}

impl AuditedAuthorizer {
    /// Returns the authorizer for a node's settings, or `None` if everyone may do everything.
    pub(crate) fn new(config: &ServerConfig, environment: &Environment) -> Option<Arc<Self>> {
        let settings = config.authorizer()?;
        let super_users = settings
            .super_users
            .iter()
            .map(|(kind, name)| Principal::new(kind, name))
            .collect();
        let standard = Authorizer {
            super_users,
            allow_everyone_if_no_acl_found: settings.allow_everyone_if_no_acl_found,
        };

        let audit_log = settings
            .audit_log
            .map(|path| AuditLog::new(path, environment));
        Some(Arc::new(Self {
            standard,
            audit_log,
            denials: Arc::default(),
        }))
    }

    /// Returns the authorizer for a node that does not know the ACLs yet. As in Kafka, it admits only super users.
    pub(crate) fn before_acls_are_loaded(&self) -> Arc<Self> {
        let standard = Authorizer {
            allow_everyone_if_no_acl_found: false,
            ..self.standard.clone()
        };

        Arc::new(Self {
            standard,
            audit_log: self.audit_log.clone(),
            denials: Arc::clone(&self.denials),
        })
    }

    /// The denials of the last hour.
    pub(crate) fn recent_denials(&self) -> Vec<(Denial, Occurrences)> {
        self.denials.list()
    }
}

/// What one request may do. Exists only if the node has an authorizer.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    authorizer: Arc<AuditedAuthorizer>,
    /// The metadata at the start of the request, with the ACLs.
    image: Arc<Image>,
    principal: Principal,
    host: IpAddr,
    api: ApiKey,
    creates_topics: bool,
    /// Whether the request has passed a check before, which has noted in the audit log what it allowed.
    is_second_check: bool,
}

/// What the decisions of a node's authorizer depend on. Requests with equal rights may do the same.
#[derive(Debug, PartialEq)]
pub(crate) struct Rights {
    principal: Principal,
    host: IpAddr,
    /// The ACLs. Clones are compared without looking at their entries.
    acls: Acls,
}

impl Access {
    /// Creates the access of one request. `creates_topics` says whether this node creates topics on first use.
    pub(crate) fn new(
        authorizer: Arc<AuditedAuthorizer>,
        image: Arc<Image>,
        connection: &Connection,
        api: ApiKey,
        creates_topics: bool,
    ) -> Self {
        let principal = connection.session().principal().clone();
        Self {
            authorizer,
            image,
            principal,
            host: connection.peer_address().ip(),
            api,
            creates_topics,
            is_second_check: false,
        }
    }

    /// What a client may do according to the controller, after the node that it is connected to has allowed its
    /// request.
    pub(crate) fn at_controller(
        authorizer: Arc<AuditedAuthorizer>,
        image: Arc<Image>,
        client: &ClientIdentity,
        api: ApiKey,
    ) -> Self {
        let principal = client.principal.clone();
        let host = client.address;
        Self {
            authorizer,
            image,
            principal,
            host,
            api,
            creates_topics: false,
            is_second_check: true,
        }
    }

    /// The topics that the client may see under the ACLs of the moment, for a request that waits for a long time.
    pub(crate) fn visible_topics(&self, image: &Arc<ArcSwap<Image>>) -> TopicFilter {
        let access = self.clone();
        let image = Arc::clone(image);
        TopicFilter::new(move |name| {
            Self {
                image: image.load_full(),
                ..access.clone()
            }
            .permits(Operation::Describe, ResourceType::Topic, name)
        })
    }

    pub(crate) fn rights(&self) -> Rights {
        Rights {
            principal: self.principal.clone(),
            host: self.host,
            acls: self.image.acls().clone(),
        }
    }

    /// The principal of the client.
    pub(crate) fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Whether the client may do something with the delegation tokens of a user.
    pub(crate) fn user(&self, operation: Operation, user: &Principal) -> bool {
        self.may(operation, ResourceType::User, &user.to_string())
    }

    /// Whether the node had no metadata, and so no ACLs, at the start of the request.
    pub(crate) fn lacks_metadata(&self) -> bool {
        self.image.is_empty()
    }

    /// Whether this node creates topics on first use.
    pub(crate) fn creates_topics(&self) -> bool {
        self.creates_topics
    }

    /// The topics from a name on for which the client is allowed an operation, ordered by name.
    pub(crate) fn permitted_topics<'a>(
        &'a self,
        operation: Operation,
        first: &'a str,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.image
            .topics_from(first)
            .filter(move |topic| self.permits(operation, ResourceType::Topic, &topic.name))
    }

    fn authorize<'a>(
        &'a self,
        operation: Operation,
        resource: ResourceType,
        name: &'a str,
    ) -> AuthorizationResult<'a> {
        self.authorizer.standard.authorize(
            self.image.acls(),
            (&self.principal, self.host),
            operation,
            (resource, name),
        )
    }

    /// Whether the client may do what it has asked for. A denial is logged as in Kafka.
    fn may(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let result = self.authorize(operation, resource, name);
        if result.is_allowed {
            tracing::debug!(target: LOGGER, "{}", self.describe(&result, operation, resource, name));
        } else {
            tracing::info!(target: LOGGER, "{}", self.describe(&result, operation, resource, name));
            self.keep_denial(result.reason, operation, resource, name);
        }

        self.record(result.is_allowed, operation, resource, name);
        result.is_allowed
    }

    #[cold]
    fn keep_denial(
        &self,
        reason: Reason<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) {
        self.authorizer.denials.add(Denial {
            principal: shortened(&self.principal.to_string()),
            host: self.host,
            api: self.api,
            operation,
            resource,
            name: shortened(name),
            acl: denying_acl(reason),
        });
    }

    /// Adds a decision to the audit log, unless it allows an operation that changes nothing in the metadata.
    pub(crate) fn record(
        &self,
        allowed: bool,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) {
        if let Some(log) = &self.authorizer.audit_log
            && (!allowed || (CHANGES.contains(&operation) && !self.is_second_check))
        {
            log.record(&Decision {
                allowed,
                principal: self.principal.to_string(),
                host: self.host,
                api: self.api.name(),
                operation: operation.to_string(),
                resource: resource.to_string(),
                name,
            });
        }
    }

    fn describe(
        &self,
        result: &AuthorizationResult<'_>,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> String {
        let outcome = if result.is_allowed {
            "Allowed"
        } else {
            "Denied"
        };
        let api = self.api.name();

        let rule = match result.reason {
            Reason::SuperUser => "SuperUser".to_owned(),
            Reason::Default => format!(
                "Default{}",
                if result.is_allowed { "Allow" } else { "Deny" }
            ),
            Reason::MatchingAcl(acl) => format!(
                "MatchingAcl(acl=StandardAcl(resourceType={}, resourceName={}, patternType={}, principal={}, host={}, \
                 operation={}, permissionType={}))",
                acl.resource.to_string().to_uppercase(),
                acl.name,
                acl.pattern,
                acl.principal,
                acl.host,
                acl.operation,
                acl.permission
            ),
        };

        format!(
            "Principal = {} is {outcome} operation = {operation} from host = {} on resource = {resource}:LITERAL:{name} for \
             request = {api} with resourceRefCount = 1 based on rule {rule}",
            self.principal, self.host
        )
    }

    /// Whether the client may use a topic, which need not exist.
    pub(crate) fn topic(&self, operation: Operation, name: &str) -> bool {
        self.may(operation, ResourceType::Topic, name)
    }

    /// Like [`topic`](Self::topic), for a topic with a name or an id. An unknown id has no name to check, and reveals
    /// nothing. It passes, so the caller must not find the topic in newer metadata.
    pub(crate) fn topic_or_id(&self, operation: Operation, name: &str, id: Uuid) -> bool {
        if id.is_zero() {
            self.topic(operation, name)
        } else {
            self.topic_id(operation, id)
        }
    }

    /// Like [`topic_or_id`](Self::topic_or_id), for a topic with an id.
    pub(crate) fn topic_id(&self, operation: Operation, id: Uuid) -> bool {
        self.name_of(id)
            .is_none_or(|name| self.topic(operation, name))
    }

    /// The name of the topic with this id.
    pub(crate) fn name_of(&self, id: Uuid) -> Option<&str> {
        self.image
            .topic_by_id(TopicId(id))
            .map(|topic| topic.name.as_str())
    }

    /// Whether a topic exists.
    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.image.topic(name).is_some()
    }

    /// Whether the client may use a group.
    pub(crate) fn group(&self, operation: Operation, id: &str) -> bool {
        self.may(operation, ResourceType::Group, id)
    }

    /// Whether the client may use a transactional id.
    pub(crate) fn transactional_id(&self, operation: Operation, id: &str) -> bool {
        self.may(operation, ResourceType::TransactionalId, id)
    }

    /// Whether the client may do something with the cluster.
    pub(crate) fn cluster(&self, operation: Operation) -> bool {
        self.may(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the client may do something with a resource that it has not asked for by name. Denials are not logged.
    pub(crate) fn permits(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.authorize(operation, resource, name).is_allowed
    }

    /// Like [`permits`](Self::permits), for the cluster.
    pub(crate) fn permits_on_cluster(&self, operation: Operation) -> bool {
        self.permits(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Adds an operation on the cluster to the recent denials, for a refusal that Kafka does not log.
    pub(crate) fn keep_cluster_denial(&self, operation: Operation) {
        let reason = self
            .authorize(operation, ResourceType::Cluster, CLUSTER_NAME)
            .reason;
        self.keep_denial(reason, operation, ResourceType::Cluster, CLUSTER_NAME);
    }

    /// Whether the client may write to any topic.
    pub(crate) fn writes_any_topic(&self) -> bool {
        let client = (&self.principal, self.host);
        self.authorizer.standard.authorize_by_resource_type(
            self.image.acls(),
            client,
            Operation::Write,
            ResourceType::Topic,
        )
    }

    /// The subset of `operations`, a bit field of codes, that the client may do with a resource (KIP-430).
    pub(crate) fn operations(&self, operations: i32, resource: ResourceType, name: &str) -> i32 {
        let is_allowed = |code: &i8| {
            operations & (1 << code) != 0
                && Operation::from_code(*code)
                    .is_some_and(|operation| self.permits(operation, resource, name))
        };

        (0..31)
            .filter(is_allowed)
            .fold(0, |field, code| field | (1 << code))
    }
}

/// Kafka's message for a denial.
pub(crate) fn message(error: ErrorCode) -> Option<String> {
    let subject = match error {
        ErrorCode::TopicAuthorizationFailed => "Topic",
        ErrorCode::GroupAuthorizationFailed => "Group",
        ErrorCode::ClusterAuthorizationFailed => "Cluster",
        ErrorCode::TransactionalIdAuthorizationFailed => "Transactional Id",
        _ => return None,
    };

    Some(format!("{subject} authorization failed."))
}
