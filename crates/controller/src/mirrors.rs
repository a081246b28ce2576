//! Decisions about mirrors. Operators send AlterMirror, and brokers UpdateMirror. A request that arrives twice changes
//! nothing more. `docs/decisions/mirroring.md` has the design.

mod alter;
mod copies;
mod failures;
mod grants;
mod restrictions;
mod states;
mod topics;
mod update;

use dohle_config::MirrorConfig;
use dohle_metadata::Image;
use dohle_metadata::mirrors::MirrorImage;
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::MetadataRecord;

pub(crate) use self::alter::alter_mirror;
pub(crate) use self::copies::release_copies;
pub(crate) use self::grants::narrow_grants;
pub use self::restrictions::MirrorConfigs;
pub(crate) use self::restrictions::check_new_partitions;
pub(crate) use self::states::pause_all;
pub(crate) use self::topics::deletion_record;
pub use self::topics::{RETENTION_SETTINGS, severity_of_uncopied};
pub(crate) use self::update::update_mirror;
use crate::decision::{ApiError, quoted_topic};

/// The records of a change, or why it is refused.
type Change = Result<Vec<MetadataRecord>, ApiError>;

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

/// A mirror with its parsed settings.
struct Mirror {
    stored: MirrorImage,
    config: MirrorConfig,
}

impl Mirror {
    fn parse(stored: MirrorImage) -> Result<Self, ApiError> {
        let config = MirrorConfig::parse(&stored.configs)
            .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        Ok(Self { stored, config })
    }
}

fn find<'a>(image: &'a Image, name: &str) -> Result<&'a MirrorImage, ApiError> {
    image.mirrors().get(name).ok_or_else(|| {
        ApiError::new(
            ErrorCode::ResourceNotFound,
            format!("The mirror {} does not exist.", quoted_topic(name)),
        )
    })
}
