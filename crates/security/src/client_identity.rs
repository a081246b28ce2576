//! The client on whose behalf a node makes a request.

use std::net::IpAddr;

use dohle_protocol::header::ForwardedClient;

use crate::Principal;

/// The header of a forwarded request names its client by something that is not an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not the address of a client")]
pub struct InvalidIdentity(String);

/// A client as the controller knows it, whichever broker it is connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The principal of the client's connection.
    pub principal: Principal,
    /// The address of the client, as seen by the node that it is connected to.
    pub address: IpAddr,
    /// The name that the client has chosen for itself.
    pub client_id: Option<String>,
    /// Whether the client's request may be refused with THROTTLING_QUOTA_EXCEEDED. False if an earlier release has
    /// forwarded the request.
    pub knows_quota_errors: bool,
}

impl From<&ClientIdentity> for ForwardedClient {
    fn from(client: &ClientIdentity) -> Self {
        Self {
            principal_kind: client.principal.kind().to_owned(),
            principal_name: client.principal.name().to_owned(),
            address: client.address.to_string(),
            client_id: client.client_id.clone(),
            knows_quota_errors: client.knows_quota_errors,
        }
    }
}

impl TryFrom<ForwardedClient> for ClientIdentity {
    type Error = InvalidIdentity;

    fn try_from(client: ForwardedClient) -> Result<Self, InvalidIdentity> {
        let address = client
            .address
            .parse()
            .map_err(|_| InvalidIdentity(client.address))?;
        let principal = Principal::new(&client.principal_kind, &client.principal_name);

        Ok(Self {
            principal,
            address,
            client_id: client.client_id,
            knows_quota_errors: client.knows_quota_errors,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn client_is_the_same_after_forwarding() {
        for address in [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ] {
            let principal = Principal::new(Principal::USER, "CN=a:b,O=c");
            let client = ClientIdentity {
                principal,
                address,
                client_id: Some("console".to_owned()),
                knows_quota_errors: true,
            };

            let forwarded = ForwardedClient::from(&client);
            assert_eq!(ClientIdentity::try_from(forwarded.clone()), Ok(client));

            let elsewhere = ForwardedClient {
                address: "nowhere".to_owned(),
                ..forwarded
            };
            assert_eq!(
                ClientIdentity::try_from(elsewhere),
                Err(InvalidIdentity("nowhere".to_owned()))
            );
        }
    }
}
