//! What each topic of this cluster is to the ACLs of a mirror.

use std::collections::BTreeSet;

use dohle_metadata::Image;
use dohle_security::{Acl, PatternType};

use crate::metadata_sync::acl_sets::Names;

/// The topics of this cluster, by what they are to the mirror.
#[derive(Default)]
pub(super) struct Topics<'a> {
    /// The topics that follow the source, or are about to be created.
    pub(super) mirrored: BTreeSet<Names<'a>>,
    /// The mirrored topics that the source has once copied from here.
    pub(super) reversed: BTreeSet<Names<'a>>,
    /// The topics that are stopped, or that the source no longer has.
    pub(super) detached: BTreeSet<Names<'a>>,
    /// The detached topics that are stopped.
    pub(super) stopped: BTreeSet<Names<'a>>,
    /// The topics that never were part of the mirror.
    pub(super) foreign: BTreeSet<Names<'a>>,
}

impl<'a> Topics<'a> {
    /// Sorts the topics of `image`. `mirrored` names those that follow the source of `mirror`.
    pub(super) fn of(image: &'a Image, mirror: &'a str, mirrored: &'a BTreeSet<String>) -> Self {
        let mut topics = Self {
            mirrored: mirrored.iter().map(|it| Names::one(it)).collect(),
            ..Self::default()
        };
        let others = image
            .topics()
            .filter(|it| !it.name.is_internal() && !mirrored.contains(it.name.as_str()));
        for topic in others {
            let entry = image
                .mirrors()
                .topic(topic.id)
                .filter(|entry| entry.mirror_name == mirror);
            let name = Names::one(topic.name.as_str());
            let Some(entry) = entry else {
                topics.foreign.insert(name);
                continue;
            };

            topics.detached.insert(name);
            if !entry.state.follows_source() {
                topics.stopped.insert(name);
            }
        }

        // A team that has moved may delete its topic, and create it again.
        let moved = image.mirrors().moved_topics(mirror);
        for name in moved.map(Names::one) {
            topics.foreign.remove(&name);
            topics.detached.insert(name);
            topics.stopped.insert(name);
        }

        let reversed = image
            .mirrors()
            .topics_of(mirror)
            .filter(|(_, entry)| entry.is_reversed);
        let reversed =
            reversed.filter_map(|(id, _)| Some(Names::one(image.topic_by_id(id)?.name.as_str())));
        topics.reversed = reversed
            .filter(|name| topics.mirrored.contains(name))
            .collect();

        topics
    }

    /// Whether an ACL is for a prefix of which a topic was cut over. Its users create their further topics here.
    pub(super) fn has_moved(&self, acl: &Acl) -> bool {
        acl.pattern == PatternType::Prefixed && Names::of(acl).includes_any(&self.stopped)
    }
}
