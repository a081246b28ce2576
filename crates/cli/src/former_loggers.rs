//! Loggers that have moved. Configurations and scripts go on to use their former names.

/// The former and the current names of modules. A module that was split has an entry for each of its parts.
const MOVED: &[(&str, &str)] = &[
    (
        "dohle::log_directories",
        "dohle_offline_tools::log_directories",
    ),
    (
        "dohle_broker::broker_role",
        "dohle_broker::node::broker_role",
    ),
    (
        "dohle_broker::config_requests",
        "dohle_broker::request::config_requests",
    ),
    (
        "dohle_broker::connection_settings",
        "dohle_broker::node::connection_settings",
    ),
    (
        "dohle_broker::controller_change",
        "dohle_broker::metadata::controller_change",
    ),
    (
        "dohle_broker::controller_role",
        "dohle_broker::node::controller_role",
    ),
    (
        "dohle_broker::coordination::transaction_inquiries",
        "dohle_broker::coordination::transaction_verification",
    ),
    (
        "dohle_broker::coordinators",
        "dohle_broker::coordination::coordinators",
    ),
    (
        "dohle_broker::deleting_records",
        "dohle_broker::records::deletion",
    ),
    ("dohle_broker::door", "dohle_broker::authentication"),
    ("dohle_broker::door", "dohle_broker::authorization"),
    ("dohle_broker::door", "dohle_broker::dispatch"),
    ("dohle_broker::door", "dohle_broker::request"),
    (
        "dohle_broker::door::access",
        "dohle_broker::authorization::access",
    ),
    (
        "dohle_broker::door::audit_log",
        "dohle_broker::authorization::audit_log",
    ),
    (
        "dohle_broker::door::authentication",
        "dohle_broker::authentication::authenticator",
    ),
    (
        "dohle_broker::door::empty_passwords",
        "dohle_broker::authentication::empty_passwords",
    ),
    (
        "dohle_broker::door::entrance",
        "dohle_broker::dispatch::dispatcher",
    ),
    (
        "dohle_broker::door::ineffective_acls",
        "dohle_broker::authorization::ineffective_acls",
    ),
    (
        "dohle_broker::door::mechanisms",
        "dohle_broker::authentication::mechanisms",
    ),
    (
        "dohle_broker::door::request_context",
        "dohle_broker::request::context",
    ),
    (
        "dohle_broker::dynamic_settings",
        "dohle_broker::node::dynamic_settings",
    ),
    ("dohle_broker::lag", "dohle_broker::coordination::lag"),
    ("dohle_broker::lifecycle", "dohle_broker::node::lifecycle"),
    (
        "dohle_broker::lost_brokers",
        "dohle_broker::outbound::lost_brokers",
    ),
    (
        "dohle_broker::newest_metadata",
        "dohle_broker::metadata::newest",
    ),
    (
        "dohle_broker::node::newest_metadata",
        "dohle_broker::metadata::newest",
    ),
    (
        "dohle_broker::node_directories",
        "dohle_broker::node::directories",
    ),
    (
        "dohle_broker::outbound::kafka_lag",
        "dohle_broker::coordination::lag::kafka_leaders",
    ),
    (
        "dohle_broker::replica_directories",
        "dohle_broker::node::replica_directories",
    ),
    (
        "dohle_broker::request_context",
        "dohle_broker::request::context",
    ),
    (
        "dohle_broker::service",
        "dohle_broker::dispatch::dispatcher",
    ),
    (
        "dohle_broker::telemetry",
        "dohle_broker::accounting::telemetry",
    ),
    (
        "dohle_broker::topic_creation",
        "dohle_broker::metadata::topic_creation",
    ),
    (
        "dohle_broker::transaction_inquiries",
        "dohle_broker::coordination::transaction_verification",
    ),
    (
        "dohle_broker::transaction_markers",
        "dohle_broker::coordination::transaction_markers",
    ),
    (
        "dohle_group_coordinator::expiry",
        "dohle_group_coordinator::offsets::expiry",
    ),
    (
        "dohle_group_coordinator::group",
        "dohle_group_coordinator::classic::group",
    ),
    (
        "dohle_group_coordinator::join",
        "dohle_group_coordinator::classic::join",
    ),
    (
        "dohle_group_coordinator::leave",
        "dohle_group_coordinator::classic::leave",
    ),
    (
        "dohle_group_coordinator::session",
        "dohle_group_coordinator::classic::session",
    ),
    (
        "dohle_group_coordinator::sync",
        "dohle_group_coordinator::classic::sync",
    ),
    (
        "dohle_log::checkpoint_copies",
        "dohle_log::directory::checkpoint_copies",
    ),
    (
        "dohle_log::kept_aside",
        "dohle_log::set_aside::damaged_tails",
    ),
    (
        "dohle_log::log_directory",
        "dohle_log::directory::log_directory",
    ),
    ("dohle_log::log_loading", "dohle_log::recovery::loading"),
    ("dohle_log::open_files", "dohle_log::segment::open_files"),
    (
        "dohle_log::partition_metadata",
        "dohle_log::directory::partition_metadata",
    ),
    ("dohle_log::producer_budget", "dohle_log::producers::budget"),
    (
        "dohle_log::producer_recovery",
        "dohle_log::producers::recovery",
    ),
    (
        "dohle_log::segment_checkpoint",
        "dohle_log::recovery::segment_checkpoint",
    ),
    (
        "dohle_log::sequence_repair",
        "dohle_log::producers::sequence_repair",
    ),
    ("dohle_quorum::adoption", "dohle_quorum::kraft::adoption"),
    (
        "dohle_quorum::controller_actor",
        "dohle_quorum::controller::actor",
    ),
    ("dohle_quorum::feed", "dohle_quorum::following::feed"),
    (
        "dohle_quorum::file_store",
        "dohle_quorum::store::file_store",
    ),
    (
        "dohle_quorum::follower",
        "dohle_quorum::following::follower",
    ),
    (
        "dohle_quorum::founding",
        "dohle_quorum::consensus::founding",
    ),
    (
        "dohle_quorum::membership",
        "dohle_quorum::consensus::membership",
    ),
    ("dohle_quorum::network", "dohle_quorum::consensus::network"),
    (
        "dohle_quorum::new_cluster",
        "dohle_quorum::consensus::new_cluster",
    ),
    (
        "dohle_quorum::replica_service",
        "dohle_quorum::consensus::replica_service",
    ),
    ("dohle_quorum::snapshot", "dohle_quorum::store::snapshot"),
    (
        "dohle_quorum::state_machine",
        "dohle_quorum::consensus::state_machine",
    ),
    (
        "dohle_quorum::synced_end",
        "dohle_quorum::store::synced_end",
    ),
    (
        "dohle_quorum::voter_changes",
        "dohle_quorum::consensus::voter_changes",
    ),
    (
        "dohle_replication::removal::clocks",
        "dohle_replication::clocks",
    ),
    (
        "dohle_replication::removal::truncated_records",
        "dohle_replication::removal::set_aside",
    ),
    ("dohle_storage", "dohle_offline_tools"),
];

/// The current names of a logger: its own if it has not moved, several if its module was split, and those of the
/// modules that have moved out of it.
pub(crate) fn current_names(logger: &str) -> Vec<String> {
    let shortest = MOVED
        .iter()
        .filter_map(|(former, _)| rest_below(former, logger))
        .min_by_key(|rest| rest.len());
    let mut names: Vec<String> = match shortest {
        None => vec![logger.to_owned()],
        Some(rest) => {
            let closest = MOVED
                .iter()
                .filter(|(former, _)| rest_below(former, logger) == shortest);
            closest
                .map(|(_, current)| format!("{current}{rest}"))
                .collect()
        }
    };

    for (former, current) in MOVED {
        if rest_below(logger, former).is_some()
            && !names.iter().any(|name| current.starts_with(name))
        {
            names.push((*current).to_owned());
        }
    }

    names
}

/// What follows `parent` in the name of `module`, if that is `parent` or a module within it.
fn rest_below<'a>(parent: &str, module: &'a str) -> Option<&'a str> {
    module
        .strip_prefix(parent)
        .filter(|rest| rest.is_empty() || rest.starts_with("::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_names_stand_for_current_ones() {
        for former in ["dohle_broker::service", "dohle_broker::door::entrance"] {
            assert_eq!(
                current_names(former),
                ["dohle_broker::dispatch::dispatcher"]
            );
        }

        assert_eq!(
            current_names("dohle_broker::lag::x"),
            ["dohle_broker::coordination::lag::x"]
        );

        for kept in [
            "dohle_broker::lagging",
            "dohle_broker::handlers::produce",
            "dohle_broker",
            "root",
        ] {
            assert_eq!(current_names(kept), [kept]);
        }
    }

    #[test]
    fn name_of_a_split_module_stands_for_all_its_parts() {
        let parts = ["authentication", "authorization", "dispatch", "request"];
        assert_eq!(
            current_names("dohle_broker::door"),
            parts.map(|part| format!("dohle_broker::{part}"))
        );
    }

    #[test]
    fn name_of_a_parent_covers_the_modules_that_have_left_it() {
        let expected = [
            "dohle_broker::outbound",
            "dohle_broker::coordination::lag::kafka_leaders",
        ];
        assert_eq!(current_names("dohle_broker::outbound"), expected);
    }

    /// A module that moves again takes all its former names along.
    #[test]
    fn no_current_name_is_a_former_one() {
        for (_, current) in MOVED {
            assert_eq!(current_names(current), [*current]);
        }
    }
}
