//! Records of groups whose ids other groups have taken over.

use super::*;
use crate::tests::machine::{compact, types};

#[test]
fn a_load_removes_the_consumer_group_hidden_by_a_classic_one() {
    let (mut machine, _) = group_of_one();
    let mut earlier_release = Machine::prompt();
    earlier_release.stable_group(&["classic"]);
    machine.log.extend(earlier_release.log);

    let mut loaded = machine.replayed();
    assert_eq!(
        types(&loaded, machine.log.len()),
        [-2, -8, -7, -6, -5, -3, 2]
    );

    for end in [0, loaded.log.len()] {
        compact(&mut loaded, end, end);
        let again = loaded.replayed();
        assert_eq!((&again.log, again.group().members.len()), (&loaded.log, 1));
    }
}
