//! `dohle rebalance` and `dohle drain`: show a plan, and carry it out. They are Dohle's own, and work on Apache Kafka,
//! too.

mod absences;
mod cordons;
mod options;
mod progress;
mod removal;
mod report;
mod run;
mod stalls;
mod throttles;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use dohle_balancer::Goal;
use dohle_client::admin::balance::{BalancePlan, Pin};
use dohle_client::admin::counted;
use dohle_client::{Admin, ClientError};
use tokio::time::{Instant, sleep};

use self::options::Common;
pub use self::options::{DrainOptions, RebalanceOptions};
use self::run::{Halt, Run};
use self::stalls::StallWatch;
use crate::own_commands::print_json;
use crate::signals::interrupted;
use crate::tool::{Ended, Failure, Output, block_on, end};

const CLIENT_ID: &str = "dohle-rebalance";
/// How often the tool looks at what it waits for.
const POLL: Duration = Duration::from_millis(250);
/// How long a broker may take to show a change that the controller has confirmed.
const PROPAGATION_MAX: Duration = Duration::from_secs(15);

/// Runs `dohle rebalance`, and returns its exit status.
#[must_use]
pub fn rebalance(options: &RebalanceOptions) -> ExitCode {
    let goal = Goal::Balance {
        tolerance_percent: options.tolerance,
    };
    let task = Task {
        goal,
        draining: BTreeSet::new(),
        timeout: Duration::from_secs(options.timeout.into()),
    };

    finish(block_on(async {
        let admin = &options.common.cluster.connect(CLIENT_ID).await?;
        let common = &options.common;
        if common.cancel {
            cancel(admin, &task, common.dry_run).await
        } else {
            task.perform(admin, common).await
        }
    }))
}

/// Runs `dohle drain`, and returns its exit status.
#[must_use]
pub fn drain(options: &DrainOptions) -> ExitCode {
    let timeout = Duration::from_secs(options.timeout.into());
    let task = Task {
        goal: Goal::Drain,
        draining: options.ids.iter().copied().collect(),
        timeout,
    };

    finish(block_on(async {
        let admin = &options.common.cluster.connect(CLIENT_ID).await?;
        let is_dry_run = options.common.dry_run;
        if options.unregister && is_dry_run {
            removal::preview(admin, &task.draining).await?;
        } else if options.unregister {
            removal::remove(admin, &task.draining, timeout).await?;
        } else if options.common.cancel {
            cancel(admin, &task, is_dry_run).await?;
            cordons::lift(admin, &task.draining, timeout, is_dry_run).await?;
        } else {
            return task.perform(admin, &options.common).await;
        }

        Ok(ExitCode::SUCCESS)
    }))
}

/// The client for questions to single brokers. With retries, a broker that has just died would hold up the run.
fn without_retries(admin: &Admin) -> Admin {
    Admin::new(admin.cluster().without_retries())
}

fn finish(ended: Ended) -> ExitCode {
    let ended = ended.map_err(|failure| match failure {
        Failure::Client(error) if error.is_authorization_failure() => Failure::text(format!(
            "{} A plan needs Describe on the cluster and on all topics. Changes also need Alter on the cluster, and \
             AlterConfigs on the cluster and on all topics.",
            error.message()
        )),
        Failure::Client(error) => Failure::text(error.message()),
        other => other,
    });

    end(
        ended,
        &mut Output {
            out: &mut std::io::stdout(),
            err: &mut std::io::stderr(),
        },
    )
}

/// Prints a line. A closed pipe must not end a run midway, with throttles in place.
fn say(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Lists ids, such as "3 4".
fn listed(ids: impl IntoIterator<Item: Display>, separator: &str) -> String {
    ids.into_iter()
        .map(|id| id.to_string())
        .collect::<Vec<_>>()
        .join(separator)
}

/// Stops the run that is under way, or cleans up after one that was killed. A drain stops only a drain of its brokers.
async fn cancel(admin: &Admin, task: &Task, is_dry_run: bool) -> Ended {
    let journal = match admin.read_journal().await {
        Err(ClientError::Unsupported(_)) => None,
        journal => journal?,
    };
    match journal.filter(|it| {
        task.draining.is_empty() || it.draining.iter().any(|id| task.draining.contains(&id.0))
    }) {
        Some(journal) if is_dry_run => {
            let command = journal.command();
            let moves = counted(journal.running.len(), "move");
            say(format!(
                "This would end `{command}`, cancel {moves}, and restore the throttles. Nothing was changed."
            ));
        }
        Some(_) => {
            Run::take_over(admin, &task.draining, task.timeout)
                .await?
                .cancel()
                .await?
        }
        None => say("There is no run to cancel."),
    }

    Ok(ExitCode::SUCCESS)
}

/// What the user asks for.
struct Task {
    goal: Goal,
    draining: BTreeSet<i32>,
    /// How long moves wait for a broker that is down, and a drain for the moves of others that make no progress.
    timeout: Duration,
}

impl Task {
    async fn perform(&self, admin: &Admin, options: &Common) -> Ended {
        let plan = BalancePlan::new(admin.survey(&self.draining).await?, self.goal);
        if !plan.refusals.is_empty() {
            let reasons = [plan.refusals, plan.remarks].concat().join("\n");
            return Err(Failure::text(format!("{reasons}\nNothing was changed.")));
        }

        // A remark names such a broker. Draining it would succeed, although its id is probably mistyped.
        if plan
            .survey
            .unregistered
            .iter()
            .any(|id| !plan.survey.held.contains_key(id))
        {
            return Err(Failure::text(format!(
                "{}\nNothing was changed.",
                plan.remarks.join("\n")
            )));
        }

        if options.json {
            print_json(&report::as_json(&plan), &mut std::io::stdout())?;
            return Ok(ExitCode::SUCCESS);
        }

        report::show_plan(&plan, options)?;

        if !options.yes {
            report::show_next_step(admin, &plan, self.goal).await?;
            return Ok(ExitCode::SUCCESS);
        }

        // From the first change on, a signal has to lead to the cleanup.
        let signal = tokio::spawn(interrupted());
        let mut run = Run::take_over(admin, &self.draining, self.timeout).await?;
        let halt = tokio::select! {
            result = self.carry_out(admin, &mut run, plan, options) => result.err(),
            Ok(code) = signal => {
                say("Cancelling the moves under way. Another signal leaves that to a later run.");
                Some(Halt::Interrupted(code))
            }
        };

        // A second signal ends the process at once, and leaves the rest to a later run.
        tokio::select! {
            ended = self.clean_up(run, halt) => ended,
            code = interrupted() => Ok(code),
        }
    }

    async fn carry_out(
        &self,
        admin: &Admin,
        run: &mut Run<'_>,
        mut plan: BalancePlan,
        options: &Common,
    ) -> Result<(), Halt> {
        cordons::set(admin, &self.draining, &plan.survey).await?;

        let needed = &plan.survey.paths.keys().copied().collect() - &self.draining;
        let mut idle_since = Instant::now();
        let mut has_said_why = false;
        let mut others = StallWatch::new(self.timeout);
        loop {
            let was_idle = plan.moves.is_empty() && run.is_idle();
            let is_outdated = run.carry_out(&plan.moves, options).await?;

            if self.goal != Goal::Drain && !run.lost_brokers().is_empty() {
                let lost = listed(run.lost_brokers(), ", ");
                let text = format!(
                    "The plan is not complete, because brokers are down: {lost}. The same command plans the rest."
                );
                return Err(Halt::Failed(Failure::text(text)));
            }

            if self.goal != Goal::Drain && !is_outdated {
                let moved: BTreeSet<_> = plan.moves.iter().map(|it| &it.partition).collect();
                let unmoved = plan
                    .survey
                    .needing_preferred_election
                    .iter()
                    .filter(|it| !moved.contains(it))
                    .cloned()
                    .collect();

                if plan.deferred > 0 {
                    say(
                        "Run the command again for the moves that had no room, once the brokers have deleted the \
                         replicas that left them. That takes about a minute.",
                    );
                }

                return Ok(run::elect(admin, &unmoved).await?);
            }

            // Topics may have been created or moved meanwhile, so only a new look says whether a drain is complete.
            let earlier = std::mem::replace(&mut plan, self.plan_again(admin, run, &needed).await?);
            plan.remarks
                .iter()
                .filter(|remark| !earlier.remarks.contains(remark))
                .for_each(say);

            if !plan.moves.is_empty() {
                say(format!(
                    "A new plan for the rest changes {}.",
                    counted(plan.moves.len(), "partition")
                ));
            }

            let left: usize = self
                .draining
                .iter()
                .filter_map(|id| plan.survey.held.get(id))
                .sum();

            if self.goal == Goal::Drain && left == 0 && plan.survey.unlisted_topics.is_empty() {
                return Ok(());
            }
            if !plan.refusals.is_empty() {
                return Err(Halt::Failed(Failure::text(plan.refusals.join("\n"))));
            }

            if !was_idle {
                idle_since = Instant::now();
            } else if plan.moves.is_empty() && self.goal == Goal::Drain {
                if self.may_be_emptied_by_others(&plan) {
                    idle_since = Instant::now();
                    self.watch_others(admin, &plan, &mut others).await?;

                    if !std::mem::replace(&mut has_said_why, true) {
                        say(format!(
                            "Waiting for moves that others have started: {}.",
                            others.names()
                        ));
                    }
                } else if idle_since.elapsed() > PROPAGATION_MAX {
                    return Err(Halt::Failed(incomplete(&plan, left)));
                }

                sleep(POLL * 4).await;
            }
        }
    }

    /// Plans the rest. A plan that is made while one of the `needed` brokers restarts would leave out its partitions.
    async fn plan_again(
        &self,
        admin: &Admin,
        run: &mut Run<'_>,
        needed: &BTreeSet<i32>,
    ) -> Result<BalancePlan, Halt> {
        loop {
            run.check_ownership().await?;

            let survey = admin.survey(&self.draining).await?;
            let is_drained = self.goal == Goal::Drain
                && self.draining.iter().all(|id| !survey.held.contains_key(id));
            if is_drained || !run.waits_for(needed, survey.paths.keys().copied().collect()) {
                return Ok(BalancePlan::new(survey, self.goal));
            }

            sleep(POLL * 4).await;
        }
    }

    /// Whether a draining broker has replicas of partitions that others are moving.
    fn may_be_emptied_by_others(&self, plan: &BalancePlan) -> bool {
        let survey = &plan.survey;
        let moving = survey.pins.iter().filter(|(_, pin)| **pin == Pin::Moving);
        let mut targets = moving.flat_map(|(at, _)| &survey.cluster.partitions[*at].replicas);

        let is_leaving = plan.loads.iter().any(|(id, [load, _])| {
            self.draining.contains(&id.0)
                && survey
                    .held
                    .get(&id.0)
                    .is_some_and(|held| *held > load.replicas)
        });

        is_leaving || targets.any(|replica| self.draining.contains(&replica.broker.0))
    }

    /// Fails if the moves that a drain waits for make no progress. They are not the run's, so it does not cancel them.
    async fn watch_others(
        &self,
        admin: &Admin,
        plan: &BalancePlan,
        others: &mut StallWatch,
    ) -> Result<(), Halt> {
        let moving = plan
            .survey
            .pins
            .iter()
            .filter(|(_, pin)| **pin == Pin::Moving);

        let held = |at: usize| {
            plan.survey.cluster.partitions[at]
                .brokers()
                .any(|id| self.draining.contains(&id.0))
        };

        let watched: BTreeSet<_> = moving
            .filter(|(at, _)| held(**at))
            .map(|(at, _)| plan.survey.names[*at].clone())
            .collect();
        let running = admin.describe_moves(&watched).await?.moves;
        let awaited = running.iter().filter(|(name, it)| {
            watched.contains(*name) || it.from.iter().any(|id| self.draining.contains(id))
        });
        match others.observe(awaited, Instant::now()) {
            None => Ok(()),
            Some(stall) => Err(Halt::Failed(Failure::text(format!(
                "{stall} Others have started them, and the drain cannot end before they do. \
                 `kafka-reassign-partitions --cancel` ends a move."
            )))),
        }
    }

    async fn clean_up(&self, run: Run<'_>, halt: Option<Halt>) -> Ended {
        let ids = listed(&self.draining, " ");

        // A run that was suspended may not have noticed yet. It must not undo what its successor has set up.
        let halt = match halt {
            None | Some(Halt::Interrupted(_)) => run.check_ownership().await.err().or(halt),
            halt => halt,
        };
        let ended = match halt {
            None => {
                run.close().await?;

                match self.goal {
                    Goal::Drain => self
                        .draining
                        .iter()
                        .for_each(|id| say(format!("Broker {id} holds no replicas."))),
                    Goal::Balance { .. } => say("The plan is carried out."),
                }

                return Ok(ExitCode::SUCCESS);
            }
            Some(Halt::Superseded) => {
                return Err(Failure::text(
                    "Another run has taken over, or has cancelled this one.",
                ));
            }
            Some(Halt::Failed(Failure::Client(error))) if error.is_temporary() => {
                return Err(Failure::text(format!(
                    "{}\nThe moves under way go on, throttled. Run the command again to resume, or with --cancel.",
                    error.message()
                )));
            }
            Some(Halt::Stalled(stall)) => {
                return Err(Failure::text(format!(
                    "{stall}\nThey go on, throttled. Run the command again with a higher --throttle, or with --cancel."
                )));
            }
            Some(Halt::Failed(failure)) => Err(failure),
            Some(Halt::Interrupted(code)) => Ok(code),
        };

        let cancelled = run.cancel().await;

        if self.goal == Goal::Drain {
            say(format!(
                "The same command resumes the drain. `dohle drain {ids} --cancel` lifts its cordons."
            ));
        }

        match (ended, cancelled) {
            (Err(failure), Err(also)) => {
                if also.message() != failure.message() {
                    say(format!("Cleaning up has failed, too: {}", also.message()));
                }
                Err(failure)
            }
            (ended, cancelled) => cancelled.and(ended),
        }
    }
}

/// Says why a drain has left replicas on the brokers.
fn incomplete(plan: &BalancePlan, left: usize) -> Failure {
    let mut lines = plan.remarks.clone();
    let unlisted = plan.survey.unlisted_topics.first();
    lines.extend(unlisted.map(|topic| {
        format!("The disks still hold topics that the metadata does not list, such as {topic}.")
    }));

    lines.push(format!(
        "The drain is not complete, with {} left.",
        counted(left, "replica")
    ));

    Failure::text(lines.join("\n"))
}
