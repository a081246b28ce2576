//! The parts of pages that show tiered storage. In a cluster without it, they are all empty.

use dohle_client::admin::{PartitionInfo, RemoteStorage, TieredAmounts, TieredLog};
use dohle_client::{Admin, ClientError};
use maud::{Markup, html};

use super::brokers::broker_link;
use crate::http::Request;
use crate::ui::{self, Column, Table, Tone};

/// Asks about one topic, or about all. A broker that lacks the API is no fault: what it leads stays unknown.
pub(super) async fn describe(
    admin: &Admin,
    topic: Option<&str>,
) -> Result<RemoteStorage, ClientError> {
    let mut storage = match admin.describe_remote_storage(topic).await {
        Err(ClientError::Unsupported(_)) => RemoteStorage::default(),
        answer => answer?,
    };
    storage.unanswered.retain(|(_, error)| {
        !storage.topics.is_empty() && !matches!(error, ClientError::Unsupported(_))
    });

    Ok(storage)
}

pub(super) fn note(storage: &RemoteStorage) -> Markup {
    html! { @for note in storage.notes() { (ui::notice(Tone::Info, ui::capitalized(&note), "")) } }
}

/// What is wrong, and what to do.
pub(super) fn notices(storage: &RemoteStorage) -> Markup {
    html! {
        (note(storage))
        (super::findings::notices(storage.findings()))
    }
}

pub(super) fn needs_attention(log: &TieredLog) -> bool {
    !log.waiting_partitions.is_empty() || !log.problems.is_empty() || log.overdue_partitions > 0
}

/// The badge of a tiered log. It is empty if all is well.
pub(super) fn badge(log: &TieredLog) -> Markup {
    html! {
        @if !log.waiting_partitions.is_empty() { (ui::badge(Tone::Bad, "Waits for the bucket")) }
        @else if !log.problems.is_empty() { (ui::badge(Tone::Bad, "Tiering fails")) }
        @else if log.overdue_partitions > 0 { (ui::badge(Tone::Warning, "Uploads overdue")) }
    }
}

pub(super) fn size(size_bytes: Option<i64>) -> Markup {
    ui::or_unknown(size_bytes.map(ui::bytes))
}

pub(super) fn lag(amounts: TieredAmounts) -> Markup {
    ui::or_unknown(amounts.pending_age.map(ui::duration))
}

pub(super) fn figures(amounts: TieredAmounts) -> Markup {
    ui::figures(html! {
        (ui::figure("Remote size", size(amounts.remote_bytes), "in the bucket"))
        (ui::figure("Not uploaded", size(amounts.pending_bytes), "only on the disks"))
        (ui::figure("Upload lag", lag(amounts), "of the oldest such record"))
    })
}

/// The panel with some partitions of the topic that `storage` is about.
pub(super) fn partitions(storage: &RemoteStorage, partitions: &[&PartitionInfo]) -> Markup {
    let rows = partitions.iter().map(|partition| {
        let log = storage.partitions.get(&partition.index).cloned().unwrap_or_default();
        let amounts = log.amounts(1);
        [
            html! { (partition.index) },
            html! { (badge(&log)) @for (id, it) in &log.problems { (ui::remark(format!("Broker {id}: {it}"))) } },
            ui::or_unknown(log.local_start_offset.map(ui::literal)),
            ui::or_unknown(log.uploaded_end_offset.map(ui::literal)),
            size(amounts.remote_bytes),
            size(amounts.pending_bytes),
            lag(amounts),
        ]
    });

    let columns = [
        Column::short("Partition"),
        Column::text("Problem").shown_if(storage.partitions.values().any(needs_attention)),
        Column::number("Local start offset").minor(),
        Column::number("Next offset to upload").minor(),
        Column::number("Remote size"),
        Column::number("Not uploaded").minor(),
        Column::number("Upload lag"),
    ];

    ui::panel(
        "Tiered storage",
        Table::new("Tiered partitions", columns).rows(rows),
    )
}

/// The panel with the bucket as each broker finds it.
pub(super) fn buckets(request: &Request, storage: &RemoteStorage) -> Markup {
    if storage.buckets.is_empty() && storage.without_bucket.is_empty() {
        return html! {};
    }

    let missing = storage.without_bucket.iter().map(|id| {
        let state =
            html! { (ui::badge(Tone::Bad, "Not set")) (ui::remark("Its replicas of tiered topics are offline.")) };
        [broker_link(request, *id), ui::absent(), state, ui::absent()]
    });

    let rows = storage.buckets.iter().map(|(id, bucket)| {
        let state = match (&bucket.problem, &bucket.backup_problem) {
            (Some(problem), _) => {
                html! { (ui::badge(Tone::Bad, "Unusable")) (ui::remark(problem)) }
            }
            (None, Some(problem)) => {
                html! { (ui::badge(Tone::Warning, "Backups behind")) (ui::remark(problem)) }
            }
            (None, None) if bucket.is_read_only => ui::badge(Tone::Info, "Read-only rehearsal"),
            (None, None) => ui::badge(Tone::Good, "Works"),
        };

        let location = ui::or_absent(bucket.location.as_ref().map(ui::literal));
        let backup_age = match (bucket.backup_age, &bucket.problem, &bucket.backup_problem) {
            (None, None, None) => ui::absent(),
            (age, ..) => ui::or_unknown(age.map(ui::duration)),
        };
        [broker_link(request, *id), location, state, backup_age]
    });

    let columns = [
        Column::short("Broker"),
        Column::text("Bucket").minor(),
        Column::text("State"),
        Column::number("Backup age"),
    ];

    ui::panel(
        "Tiered storage",
        Table::new("Buckets", columns).rows(missing.chain(rows)),
    )
}
