//! Removes from a failing scenario everything that its failure does not need.

use std::time::Duration;

use crate::scenario::Scenario;

/// All scenarios with one statement less. One that lacks what another statement needs fails at another place.
fn smaller(scenario: &Scenario) -> Vec<Scenario> {
    let mut found = Vec::new();
    let mut add = |change: &dyn Fn(&mut Scenario)| {
        let mut smaller = scenario.clone();
        change(&mut smaller);
        found.push(smaller);
    };

    for (at, act) in scenario.acts.iter().enumerate().rev() {
        add(&|smaller| drop(smaller.acts.remove(at)));
        for index in 0..act.faults.len() {
            add(&|smaller| drop(smaller.acts[at].faults.remove(index)));
        }
    }

    for index in 0..scenario.faults.len() {
        add(&|smaller| drop(smaller.faults.remove(index)));
    }

    for clients in &scenario.clients {
        add(&|smaller| {
            smaller.clients.remove(clients);
        });
    }

    for name in scenario.properties.keys() {
        add(&|smaller| drop(smaller.properties.remove(name)));
    }

    for (topic, settings) in &scenario.topics {
        for name in settings.keys() {
            add(&|smaller| {
                drop(
                    smaller
                        .topics
                        .get_mut(topic)
                        .and_then(|settings| settings.remove(name)),
                )
            });
        }
    }

    add(&|smaller| smaller.mirror = None);
    add(&|smaller| smaller.has_bucket = false);
    add(&|smaller| smaller.aged_without = None);
    add(&|smaller| smaller.wrong_clock = None);
    add(&|smaller| smaller.is_secured = false);
    add(&|smaller| smaller.round_trip = Duration::ZERO);
    found.retain(|smaller| smaller != scenario);

    found
}

/// Removes one statement after the other, as long as `fails`.
pub(crate) fn shrink(scenario: &Scenario, fails: impl Fn(&Scenario) -> bool) -> Scenario {
    let mut smallest = scenario.clone();
    let mut at = 0;
    loop {
        let candidates = smaller(&smallest);
        // Continues where the last removal succeeded: earlier statements are probably still needed.
        let next = (at..candidates.len()).find(|index| fails(&candidates[*index]));
        match next {
            Some(index) => {
                smallest = candidates[index].clone();
                at = index;
            }
            None => return smallest,
        }
    }
}

#[test]
fn scenario_keeps_only_what_its_failure_needs() {
    let text = "bucket true\nmirror 1 1\nclients archive application\nfrom 1 to 2 kill 1\nthen sweep\n\
                then fail-over\nfrom 1 to 2 kill 11\nfrom 3 to 4 pause 2\nthen reverse\n";
    let fails = |scenario: &Scenario| {
        let text = scenario.to_string();
        ["mirror 1 1", "then fail-over", "pause 2"]
            .iter()
            .all(|needed| text.contains(needed))
    };

    let expected = "mirror 1 1\nclients\nthen fail-over\nfrom 3 to 4 pause 2\n";
    assert_eq!(Ok(shrink(&text.parse().unwrap(), fails)), expected.parse());
}
