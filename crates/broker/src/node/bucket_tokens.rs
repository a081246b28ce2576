//! Connects the renewals of the bucket's token to the controller.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::RenewBucketTokenRequest;
use dohle_quorum::ControllerHandle;
use dohle_tiering::TokenController;
use futures_util::future::BoxFuture;

#[derive(Debug)]
pub(super) struct BucketTokens(pub(super) ControllerHandle);

impl TokenController for BucketTokens {
    fn renew(&self, request: RenewBucketTokenRequest) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let response = self
                .0
                .ask(request)
                .await
                .map_err(|error| format!("cannot store a token: {error}"))?;

            match ErrorCode::from_code(response.error_code) {
                Some(ErrorCode::None) => Ok(()),
                Some(ErrorCode::InvalidUpdateVersion) => {
                    Err("another broker has just renewed the token".to_owned())
                }
                Some(ErrorCode::UnknownControllerId) => Err(
                    "the bucket is new, and gets its guards once all controllers have registered. Start them, or \
                     remove those that are gone from the quorum"
                        .to_owned(),
                ),
                Some(ErrorCode::UnsupportedVersion) => Err(
                    "the bucket is new, and the active controller does not raise dohle.version for it. Upgrade the \
                     controllers"
                        .to_owned(),
                ),
                _ => Err(format!(
                    "the controller refuses a token with the error {}",
                    response.error_code
                )),
            }
        })
    }

    fn has_current_metadata(&self) -> bool {
        self.0.has_current_metadata()
    }
}
