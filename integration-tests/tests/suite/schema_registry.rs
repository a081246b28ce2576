//! The schema registry: with the clients of Confluent and franz-go, with faults, and in a secured node.

mod access;
mod administration;
pub(crate) mod api;
mod exchange;
mod faults;
mod indexes;
mod limits;
mod logins;
mod losses;
mod read_only;
mod servers;
mod shipped_tests;
mod toolchains;

use anyhow::Result;
use dohle_integration_tests::requirement::skip;
use libtest_mimic::{Completion, Trial};

use self::toolchains::Toolchain::{self, Curl, Gcc, Go, Java, Node, Python};
use crate::stage::trial_with_brokers;

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial(
            "clients::python_and_javascript_exchange_records",
            &[Python, Node],
            exchange::in_both_directions,
        ),
        trial(
            "clients::no_consumer_decodes_another_message",
            &[Python, Node, Go, Gcc],
            indexes::of_all_producers_and_consumers,
        ),
        trial(
            "clients::java_administers",
            &[Java],
            administration::with_java,
        ),
        trial(
            "clients::franz_go_administers",
            &[Go],
            administration::with_franz_go,
        ),
        trial(
            "clients::confluents_tests_for_javascript_pass",
            &[Node],
            shipped_tests::of_javascript,
        ),
        trial(
            "clients::confluents_tests_for_go_pass",
            &[Go, Gcc],
            shipped_tests::of_go,
        ),
        trial(
            "ids_survive_killed_instances_and_brokers",
            &[],
            faults::kills,
        ),
        trial(
            "deleted_topic_stops_new_ids_until_an_operator_chooses",
            &[],
            losses::deleted_topic,
        ),
        trial(
            "ids_outlast_a_second_deletion_of_the_topic",
            &[],
            losses::second_deletion,
        ),
        trial("oversized_body_gets_an_answer", &[], limits::oversized_body),
        trial(
            "foreign_record_stops_changes_until_the_take_over",
            &[],
            read_only::foreign_record,
        ),
        trial(
            "mirrored_topic_is_read_only_until_the_mirror_stops",
            &[],
            read_only::mirrored_topic,
        ),
        trial(
            "callers_log_in_and_need_rights",
            &[Curl],
            access::logins_and_rights,
        ),
        trial(
            "schemas_and_logins_leave_a_cut_off_broker",
            &[Curl],
            logins::cut_off_broker,
        ),
        trial(
            "logins_leave_a_load_balancer",
            &[Curl],
            logins::load_balancer,
        ),
        trial(
            "delayed_refusal_is_no_outage",
            &[Curl],
            logins::delayed_refusal,
        ),
    ]
}

fn trial(name: &str, toolchains: &'static [Toolchain], body: fn() -> Result<()>) -> Trial {
    trial_with_brokers(format!("schema_registry::{name}"), move || match toolchains
        .iter()
        .try_for_each(|toolchain| toolchain.check())
    {
        Ok(()) => body().map(|()| Completion::Completed),
        Err(missing) => skip(&missing),
    })
}
