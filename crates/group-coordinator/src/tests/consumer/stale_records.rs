//! Records of groups whose ids other groups have taken over.

use bytes::Bytes;

use super::*;
use crate::tests::machine::compact;

/// The types of the records from an index on, with a minus for tombstones.
fn types(machine: &Machine, from: usize) -> Vec<i16> {
    machine.log[from..].iter().map(|(key, value)| i16::from(key[1]) * if value.is_some() { 1 } else { -1 }).collect()
}

#[test]
fn a_load_removes_the_consumer_group_behind_a_classic_one() {
    let ((mut machine, _), mut earlier_release) = (group_of_one(), Machine::prompt());
    earlier_release.stable_group(&["classic"]);
    machine.log.extend(earlier_release.log);
    let mut loaded = machine.replayed();
    assert_eq!(types(&loaded, machine.log.len()), [-2, -8, -7, -6, -5, -3, 2]);
    for end in [0, loaded.log.len()] {
        compact(&mut loaded, end, end);
        let again = loaded.replayed();
        assert_eq!((&again.log, again.group().members.len()), (&loaded.log, 1));
    }
}

#[test]
fn a_streams_group_stays_in_the_log_until_its_id_is_taken() {
    for is_classic in [true, false] {
        let mut machine = Machine::with_topic();
        for key in [&b"\0\x17\0\x05group"[..], b"\0\x13\0\x05group\0\x01m", b"\0\x11\0\x05other"] {
            machine.log.push((Bytes::from_static(key), Some(Bytes::from_static(b"\0\0"))));
        }
        let mut machine = machine.replayed();
        assert_eq!(machine.log.len(), 3);
        if is_classic {
            machine.stable_group(&["classic"]);
        } else {
            machine.settle(&mut [&mut Client::new("first"), &mut Client::new("second")]);
        }
        let written = types(&machine.replayed(), 3);
        assert_eq!(written[..5], [-2, -20, -19, -17, -23]);
        assert!(written[5..].iter().all(|kind| *kind > 0), "{written:?}");
    }
}
