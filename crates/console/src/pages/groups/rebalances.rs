//! Why a group has rebalanced, and which member has caused it.

use std::collections::BTreeSet;

use dohle_client::admin::{LagDetail, Rebalance, RebalanceCause, only};
use maud::{Markup, html};

use super::Group;
use crate::http::{PageResult, Request};
use crate::ui::{self, Column, Table, Tone};

pub(super) async fn show(request: Request) -> PageResult {
    let group = Group::load(&request, LagDetail::Topics).await?;
    if !group.has_history() {
        let body = ui::empty(
            "This broker keeps no history of rebalances",
            "The log of the group's coordinator has their reasons.",
        );
        return Ok(group.page("rebalances", body).into());
    }

    let rebalances = only(
        request
            .admin()
            .describe_rebalances(&[group.id.to_owned()])
            .await,
    )?;

    let columns = [
        Column::short("Began"),
        Column::number(if group.lag.group_type == "classic" {
            "Generation"
        } else {
            "Epoch"
        }),
        Column::text("Cause"),
        Column::number("Took").shown_if(
            group.lag.group_type == "classic" || rebalances.iter().any(|it| it.duration.is_some()),
        ),
    ];

    let is_under_way = matches!(
        group.lag.state.as_str(),
        "PreparingRebalance" | "CompletingRebalance"
    );
    let rows = rebalances.iter().enumerate().map(|(position, rebalance)| {
        let took = match rebalance.duration {
            None if position == 0 && is_under_way => ui::badge(Tone::Warning, "Under way"),
            duration => ui::or_absent(duration.map(ui::duration)),
        };
        let began = html! { (ui::ago(rebalance.started_at_ms, request.now_ms())) (ui::remark(ui::time(rebalance.started_at_ms))) };
        [began, ui::number(rebalance.epoch), causes(rebalance), took]
    });

    let table = Table::new("Rebalances", columns).rows(rows).empty(
        "No rebalance since the coordinator has loaded the group",
        "When a member joins, leaves or misses a timeout, it is named here.",
    );
    let remark =
        ui::muted("The coordinator keeps them in memory, and starts again when the group moves.");

    Ok(group
        .page(
            "rebalances",
            ui::refreshing(
                "rebalances",
                ui::panel_with("Latest rebalances", remark, table),
            ),
        )
        .into())
}

/// A panel for the first page of a group.
pub(super) fn latest(group: &Group<'_>, rebalance: &Rebalance) -> Markup {
    let aside = html! {
        (ui::muted(ui::ago(rebalance.started_at_ms, group.request.now_ms())))
        (ui::link(group.url().join("rebalances"), "All rebalances"))
    };

    ui::panel_with(
        "Latest rebalance",
        aside,
        html! { div { (causes(rebalance)) } },
    )
}

fn causes(rebalance: &Rebalance) -> Markup {
    let advice: BTreeSet<_> = rebalance
        .causes
        .iter()
        .filter_map(RebalanceCause::advice)
        .collect();

    html! {
        @for cause in &rebalance.causes {
            @let sentence = ui::name(&cause.to_string());
            div title=[cause.member.as_ref().map(|member| format!("Member id: {}", member.id))] {
                @if cause.advice().is_some() { (ui::toned(Tone::Warning, sentence)) } @else { (sentence) }
            }
        }
        @if rebalance.omitted_cause_count > 0 {
            (ui::remark(html! { "The coordinator has not kept " (ui::count(rebalance.omitted_cause_count, "further cause")) "." }))
        }
        @for advice in advice { (ui::remark(advice)) }
    }
}
