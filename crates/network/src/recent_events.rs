//! Keeps what has recently gone wrong for clients, in bounded memory. Clients decide how much goes wrong, and choose
//! the names in it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of different events that are kept.
const EVENTS_MAX: usize = 256;
/// How long an event is kept after it has last happened.
const AGE_MAX: Duration = Duration::from_secs(3600);
/// The longest text that is kept whole. Every name of a topic is shorter.
const TEXT_MAX_BYTES: usize = 255;

/// Cuts a text that a client has chosen to 255 bytes, and marks the cut with an ellipsis.
#[must_use]
pub fn shortened(text: &str) -> String {
    if text.len() <= TEXT_MAX_BYTES {
        return text.to_owned();
    }

    let kept = (0..=TEXT_MAX_BYTES)
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default();
    format!("{kept}…")
}

/// How often and when an event has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occurrences {
    /// The number of times that the event has happened since it was last absent for an hour.
    pub count: u64,
    /// When the event has last happened.
    pub last: Instant,
}

/// The 256 different events that have happened last, within the last hour. It allocates nothing before the first one.
#[derive(Debug)]
pub struct RecentEvents<E>(Mutex<BTreeMap<E, Occurrences>>);

impl<E> Default for RecentEvents<E> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<E: Clone + Ord> RecentEvents<E> {
    /// Counts an event that happens now.
    pub fn add(&self, event: E) {
        let now = Instant::now();
        let mut events = self.0.lock();

        if events.len() >= EVENTS_MAX && !events.contains_key(&event) {
            let oldest = events
                .iter()
                .min_by_key(|(_, occurrences)| occurrences.last)
                .map(|(oldest, _)| oldest.clone());
            if let Some(oldest) = oldest {
                events.remove(&oldest);
            }
        }

        let occurrences = events.entry(event).or_insert(Occurrences {
            count: 0,
            last: now,
        });
        let earlier = if now.duration_since(occurrences.last) < AGE_MAX {
            occurrences.count
        } else {
            0
        };
        *occurrences = Occurrences {
            count: earlier + 1,
            last: now,
        };
    }

    /// The events, in their own order.
    pub fn list(&self) -> Vec<(E, Occurrences)> {
        let now = Instant::now();
        let mut events = self.0.lock();
        events.retain(|_, occurrences| now.duration_since(occurrences.last) < AGE_MAX);
        events
            .iter()
            .map(|(event, occurrences)| (event.clone(), *occurrences))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_event_outlasts_a_flood_of_others_but_not_an_hour() {
        let events = RecentEvents::default();
        for other in 1..=1000 {
            events.add(other);
            events.add(0);
            advance(Duration::from_secs(1)).await;
        }

        let listed = events.list();
        assert_eq!(
            (listed.len(), listed[0].0, listed[0].1.count, listed[1].0),
            (EVENTS_MAX, 0, 1000, 746)
        );

        advance(AGE_MAX).await;
        events.add(0);

        assert_eq!(
            events.list(),
            [(
                0,
                Occurrences {
                    count: 1,
                    last: Instant::now()
                }
            )]
        );
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(shortened(&"a".repeat(255)), "a".repeat(255));
        assert_eq!(shortened(&"ä".repeat(200)), "ä".repeat(127) + "…");
    }
}
