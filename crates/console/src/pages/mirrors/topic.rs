//! What the pages of topics say about mirrors. For an ordinary topic, all of it is empty.

use dohle_client::admin::PartitionInfo;
use dohle_client::admin::mirrors::{
    MirrorLag, MirrorState, MirroredPartition, MirroredTopic, Mirrors, PartitionFailure,
};
use maud::{Markup, html};

use super::{lag_cells, state_badge};
use crate::http::Request;
use crate::pages::brokers::without_retries;
use crate::ui::{self, Column, Table, Tone};

/// The states of all topics, to decide what a page offers. Without an answer it offers everything, and the brokers
/// explain their refusal.
pub(in crate::pages) async fn states(request: &Request) -> Mirrors {
    without_retries(request.admin())
        .list_mirrors()
        .await
        .unwrap_or_default()
}

pub(in crate::pages) fn needs_attention(mirrors: &Mirrors, name: &str) -> bool {
    mirrors
        .topic(name)
        .is_some_and(|(_, topic)| trouble(topic).is_some())
}

fn trouble(topic: &MirroredTopic) -> Option<Markup> {
    if topic.partitions.values().any(|it| it.failure.is_some()) {
        Some(ui::badge(Tone::Bad, "Copying has failed"))
    } else if topic.state == Some(MirrorState::Mirroring)
        && topic.partitions.values().any(|it| it.stall().is_some())
    {
        Some(ui::badge(Tone::Warning, "Copying stalls"))
    } else {
        (topic.uncopied_records > Some(0))
            .then(|| ui::badge(Tone::Bad, "The source has more records"))
    }
}

pub(super) fn state(topic: &MirroredTopic) -> Markup {
    html! { (state_badge(topic.state, !topic.has_caught_up)) " " (trouble(topic).unwrap_or_default()) }
}

pub(super) fn lag(topic: &MirroredTopic) -> Option<MirrorLag> {
    topic.follows_source().then(|| topic.lag())
}

/// The badges after the name of a topic.
pub(in crate::pages) fn badges(mirrors: &Mirrors, name: &str) -> Markup {
    html! {
        @if mirrors.is_copy(name) { (ui::badge(Tone::Info, "Mirror")) " " }
        @else if mirrors.is_read_only(name) { (ui::badge(Tone::Info, "Read-only")) " " }
        @if let Some(badge) = mirrors.topic(name).and_then(|(_, topic)| trouble(topic)) { (badge) }
    }
}

/// Says why the topic in the address is read-only.
pub(in crate::pages) fn notice(request: &Request, mirrors: &Mirrors) -> Markup {
    let name = request.name("topic");
    if !mirrors.is_copy(name) {
        return html! {};
    }

    html! {
        @if let Some((Some(mirror), _)) = mirrors.topic(name) {
            (ui::notice(Tone::Info, "This topic is a read-only copy", html! {
                "Its records, partitions and most settings come from the source of the mirror "
                (ui::link(request.url(&["mirrors", &mirror.name]), &mirror.name)) ". Producers are admitted once that has stopped."
            }))
        } @else if mirrors.is_read_only(name) {
            (ui::notice(Tone::Info, "This topic is read-only for a cut-over", ui::prose("`dohle mirror writable` admits producers again.")))
        }
    }
}

/// The panel with the progress of some partitions of a topic.
pub(in crate::pages) fn partitions(
    mirrors: &Mirrors,
    name: &str,
    partitions: &[&PartitionInfo],
) -> Markup {
    if !mirrors.is_copy(name) {
        return html! {};
    }

    let Some((_, topic)) = mirrors.topic(name) else {
        return html! {};
    };

    let rows = partitions.iter().map(|partition| {
        let it = topic
            .partitions
            .get(&partition.index)
            .cloned()
            .unwrap_or_default();
        let [records, time] = lag_cells(topic.follows_source().then(|| it.lag()));

        let source_end = ui::or_unknown(it.source_end.map(ui::literal));
        [
            html! { (partition.index) },
            partition_state(topic, &it),
            source_end,
            records,
            time,
        ]
    });

    let columns = [
        Column::short("Partition"),
        Column::text("State"),
        Column::number("Last known end at the source").minor(),
        Column::number("Lag"),
        Column::number("Behind"),
    ];

    ui::panel(
        "Mirroring",
        Table::new("Mirrored partitions", columns).rows(rows),
    )
}

fn partition_state(topic: &MirroredTopic, partition: &MirroredPartition) -> Markup {
    let is_mirroring = topic.state == Some(MirrorState::Mirroring);
    let stall = if is_mirroring {
        partition.stall()
    } else {
        None
    };
    html! {
        @if let Some(it) = &partition.failure { (failure(it)) }
        @else if partition.leader_epoch.is_none() { (ui::badge(Tone::Warning, "Unknown")) (ui::remark("No leader has answered.")) }
        @else if let Some(reason) = stall { (ui::badge(Tone::Warning, "Stalled")) (ui::remark(ui::name(&reason))) }
        @else { (state_badge(topic.state, !topic.has_caught_up)) }
        @if partition.has_open_transaction { (ui::remark("A transaction is open. Its coordinator is at the source.")) }
    }
}

pub(super) fn failure(failure: &PartitionFailure) -> Markup {
    html! {
        (ui::badge(Tone::Bad, html! { "Failed: " (failure.cause_name()) })) " " (ui::name(&failure.message))
        (ui::remark(ui::prose(failure.remedy())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_is_stalled_only_while_it_should_copy_and_the_reason_stays_text() {
        let led = MirroredPartition {
            leader_epoch: Some(1),
            problem: Some("<b>".to_owned()),
            ..Default::default()
        };

        let shown = |state, partition: &MirroredPartition| {
            partition_state(
                &MirroredTopic {
                    state: Some(state),
                    ..Default::default()
                },
                partition,
            )
            .into_string()
        };

        assert!(shown(MirrorState::Mirroring, &led).contains("&lt;b&gt;"));
        assert!(shown(MirrorState::Paused, &led).contains("Paused"));
        assert!(shown(MirrorState::Mirroring, &MirroredPartition::default()).contains("Unknown"));
    }
}
