//! Apache Kafka's file `quorum-state`: the epoch of its metadata quorum, and the vote.

use dohle_model::Uuid;
use serde_json::{Value, json};

/// The content, as far as it matters. The vote itself does not, because it always counts as spent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KafkaVote {
    /// The latest epoch that the node knows. The log may end in an earlier one.
    pub(crate) epoch: u64,
    /// The voters. Empty if the log contains them.
    pub(crate) voters: Vec<i32>,
}

/// Reads the content. `None` if it is malformed.
pub(crate) fn parse(bytes: &[u8]) -> Option<KafkaVote> {
    let state: Value = serde_json::from_slice(bytes).ok()?;
    let voter = |voter: &Value| i32::try_from(voter.get("voterId")?.as_i64()?).ok();
    let voters = match state.get("currentVoters") {
        Some(voters) => voters
            .as_array()?
            .iter()
            .map(voter)
            .collect::<Option<_>>()?,
        None => Vec::new(),
    };

    Some(KafkaVote {
        epoch: state.get("leaderEpoch")?.as_u64()?,
        voters,
    })
}

/// The content after `node` has led a quorum of its own up to `epoch`.
pub(crate) fn of_former_leader(node: i32, epoch: u64, kraft_version: i16) -> String {
    format(node, &[node], epoch, kraft_version)
}

/// The content at the beginning of `epoch`, with neither a leader nor a vote.
pub(crate) fn without_vote(voters: &[i32], epoch: u64, kraft_version: i16) -> String {
    format(-1, voters, epoch, kraft_version)
}

fn format(leader: i32, voters: &[i32], epoch: u64, kraft_version: i16) -> String {
    let state = if kraft_version == 0 {
        let voters: Vec<Value> = voters.iter().map(|id| json!({ "voterId": id })).collect();
        json!({
            "clusterId": "", "leaderId": leader, "leaderEpoch": epoch, "votedId": -1, "appliedOffset": 0,
            "currentVoters": voters, "data_version": 0
        })
    } else {
        json!({
            "leaderId": leader, "leaderEpoch": epoch, "votedId": -1, "votedDirectoryId": Uuid::default().to_string(),
            "data_version": 1
        })
    };

    state.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_read() {
        let first = br#"{"clusterId":"","leaderId":1,"leaderEpoch":7,"votedId":-1,"appliedOffset":0,"currentVoters":[{"voterId":1},{"voterId":3}],"data_version":0}"#;
        assert_eq!(
            parse(first),
            Some(KafkaVote {
                epoch: 7,
                voters: vec![1, 3]
            })
        );

        let second = br#"{"leaderId":1,"leaderEpoch":2,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
        assert_eq!(
            parse(second),
            Some(KafkaVote {
                epoch: 2,
                voters: Vec::new()
            })
        );
        assert_eq!(
            parse(of_former_leader(3, 8, 0).as_bytes()),
            Some(KafkaVote {
                epoch: 8,
                voters: vec![3]
            })
        );
        assert_eq!(
            parse(of_former_leader(3, 8, 1).as_bytes()),
            Some(KafkaVote {
                epoch: 8,
                voters: Vec::new()
            })
        );

        for damaged in [&b""[..], b"{", b"{}", b"\"text\"", br#"{"leaderEpoch":-1}"#] {
            assert_eq!(parse(damaged), None);
        }
    }
}
