//! Reads, searches and exports the records of a topic, within limits. It knows no markup.
//!
//! | File | Job |
//! | --- | --- |
//! | `selection`, `filter` | which records the viewer wants |
//! | `selector` | takes those out of a batch |
//! | `lane`, `merge` | decide what is fetched next, in one partition and among all |
//! | `scan`, `tail` | read the stored records, and the arriving ones |
//! | `cursor` | says where reading goes on |
//! | `export`, `draft` | records as JSON lines, and as a viewer types them |
//! | `jobs` | limits how many of these run, and ends them when their browser leaves |
//! | `budget` | says how many may run, and how much memory each may take |

mod budget;
mod cursor;
mod draft;
mod entry;
mod export;
mod filter;
mod jobs;
mod lane;
mod merge;
mod scan;
mod selection;
mod selector;
mod tail;

pub(crate) use budget::ReadingBudget;
pub(crate) use cursor::Cursor;
pub(crate) use draft::{Draft, Notation, TypedBytes, console_producer_input};
pub(crate) use entry::{Content, Entry, StoredRecord};
pub(crate) use export::{EXPORT_LIMITS, export};
pub(crate) use filter::{Filter, FilterKind, FilterScope};
pub(crate) use jobs::{Job, JobKind, Output};
pub(crate) use scan::{Advance, Ending, Limits, Scan};
pub(crate) use selection::{Anchor, Direction, Selection, Visibility, parse_time};
pub(crate) use selector::{Findings, Selector};
pub(crate) use tail::Tail;
