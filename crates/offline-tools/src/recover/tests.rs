//! The commands on the disk of one controller, whose cluster has two more.

use clap::{Command, FromArgMatches, Subcommand};
use dohle_metadata::Image;
use dohle_metadata::founding::{Founding, FoundingKind};
use dohle_model::Uuid;
use dohle_protocol::records::metadata::TopicRecord;
use dohle_seams::simulated::SimulatedDisk;

use super::*;
use crate::fixtures::{CLUSTER, all_files, config, opener, run_format};

const VOTERS: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093\n";

/// A stopped controller.
struct Node {
    disk: Arc<SimulatedDisk>,
    running_controller: fn(&ServerConfig) -> Option<Address>,
}

impl Node {
    /// Creates a node whose metadata has one topic, and no other controller runs.
    fn new() -> Self {
        let disk = SimulatedDisk::new(1);
        run_format(&disk, &config(VOTERS), &format!("-t {CLUSTER}")).unwrap();

        let node = Self {
            disk,
            running_controller: |_| None,
        };
        let topic = TopicRecord {
            name: "orders".to_owned(),
            topic_id: Uuid([1; 16]),
        };

        let founding = Founding {
            id: Uuid([2; 16]),
            kind: FoundingKind::New,
        };
        let image = Image::from_records(40, &[topic.into(), founding.to_record()]).unwrap();

        let directory = LogDirectory::read_meta(&*node.disk, Path::new("/d1"))
            .unwrap()
            .directory_id;
        let recovery = Recovery::found((&node.stopped(), &config(VOTERS), directory), image, 0);
        recovery.carry_out(&opener(&node.disk)).unwrap();

        node
    }

    fn stopped(&self) -> StoppedNode {
        StoppedNode {
            disk: Arc::clone(&self.disk) as _,
            directory: "/d1".into(),
            cluster_id: CLUSTER.to_owned(),
        }
    }

    fn metadata(&self) -> Option<StoredMetadata> {
        self.stopped().metadata(&opener(&self.disk)).unwrap()
    }

    /// Returns the output of a command, or its error.
    fn recover(&self, line: &str) -> Result<String, String> {
        let words = ["recover"]
            .into_iter()
            .chain(line.split_whitespace())
            .chain(["--config", "file"]);
        let matches = RecoverCommand::augment_subcommands(Command::new("recover"))
            .try_get_matches_from(words);
        let command = RecoverCommand::from_arg_matches(&matches.unwrap()).unwrap();
        let disk = Arc::clone(&self.disk);
        let machine = Machine {
            disk,
            open_store: &opener(&self.disk),
            running_controller: self.running_controller,
        };

        let mut out = Vec::new();
        let terminal = &mut Terminal {
            input: &mut &b""[..],
            out: &mut out,
        };
        run(&command, &|_| Ok(config(VOTERS)), &machine, terminal)
            .map_err(|error| format!("{error:#}"))?;

        Ok(String::from_utf8(out).unwrap())
    }
}

#[test]
fn join_refuses_to_give_up_the_only_rebuilt_metadata() {
    let node = Node::new();
    node.recover("rebuild --yes").unwrap();
    let before = all_files(&node.disk, Path::new("/d1"));
    let error = node.recover("join --yes").unwrap_err();
    assert!(error.contains("has just been rebuilt on node 1"), "{error}");
    assert_eq!(all_files(&node.disk, Path::new("/d1")), before);
}

#[test]
fn former_voter_and_the_loser_of_two_rebuilds_join() {
    let former_voter = Node::new();
    former_voter.recover("join --yes").unwrap();
    assert!(former_voter.metadata().is_none());

    let mut loser = Node::new();
    loser.recover("rebuild --yes").unwrap();
    loser.running_controller = |_| Some(("b".to_owned(), 9093));
    loser.recover("join --yes").unwrap();
    assert!(loser.metadata().is_none());
}

#[test]
fn inspect_leads_back_to_the_latest_metadata_that_was_set_aside() {
    let node = Node::new();
    node.recover("rebuild --yes").unwrap();

    let rebuilt = node.metadata().unwrap();
    node.recover("join --yes --discard-rebuild").unwrap();
    node.recover("join --yes").unwrap();

    let report = node.recover("inspect").unwrap();
    let kept = "/d1/__cluster_metadata-0/before-recovery-";
    let named: Vec<_> = report
        .lines()
        .filter_map(|line| line.strip_suffix(": set aside by a recovery"))
        .collect();
    assert_eq!(
        named,
        [format!("{kept}2"), format!("{kept}3")],
        "the others are empty"
    );

    let advised: Vec<_> = report
        .lines()
        .filter_map(|line| Some(line.split_once(" --from ")?.1))
        .collect();
    assert_eq!(advised, [format!("{kept}3")]);

    node.recover(&format!("rebuild --yes --from {kept}3"))
        .unwrap();

    let image = node.metadata().unwrap().image;
    assert!(
        image.topic("orders").is_some()
            && image
                .founding_state()
                .replaces(rebuilt.image.founding_state())
    );

    let report = node.recover("inspect").unwrap();
    assert!(!report.contains("--from"), "{report}");
}

#[test]
fn second_rebuild_from_one_copy_begins_above_the_first() {
    let node = Node::new();
    node.recover("rebuild --yes").unwrap();
    let first = node.metadata().unwrap();
    node.recover("rebuild --yes --from /d1/__cluster_metadata-0/before-recovery-2")
        .unwrap();
    assert!(node.metadata().unwrap().epoch > first.epoch + 1000);
}
