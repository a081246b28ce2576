//! Opens many connections without overflowing the accept backlog, which costs a second each time.

use anyhow::Result;

use crate::admin::Admin;
use crate::socket::Target;

/// The most connections that wait to be accepted. It is less than the default of Kafka's `socket.listen.backlog.size`,
/// which is 50.
const PENDING_MAX: usize = 40;

/// Waits until the server has room for another connection, after the caller has opened `opened` in a row.
///
/// # Errors
/// If the server does not answer.
pub(crate) fn await_room(target: &Target, opened: usize) -> Result<()> {
    if opened == 0 || !opened.is_multiple_of(PENDING_MAX) {
        return Ok(());
    }
    // A server accepts connections in their order, so an answer on a new one shows that the backlog is empty.
    Admin::connect(target.clone())?.api_versions()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::mpsc;

    use dohle_protocol::header::encode_response_header;
    use dohle_protocol::messages::api_versions_response::ApiVersionsResponse;
    use dohle_protocol::{ApiKey, Message, Writer};

    use super::*;
    use crate::frames::{CORRELATION_ID, versions};

    #[test]
    fn caller_goes_on_only_after_the_server_has_accepted_its_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = Target::from(listener.local_addr().unwrap());

        // Nothing accepts these yet, so a wait would not end.
        let open = |opened| {
            await_room(&target, opened).unwrap();
            TcpStream::connect(target.address).unwrap()
        };
        let pending: Vec<TcpStream> = (0..PENDING_MAX).map(open).collect();
        let (accepted, all_accepted) = mpsc::channel();
        std::thread::spawn(move || {
            listener
                .incoming()
                .take(PENDING_MAX)
                .for_each(|stream| accepted.send(stream.unwrap()).unwrap());

            let (mut probe, _) = listener.accept().unwrap();
            let mut body = Writer::new();
            encode_response_header(
                &mut body,
                ApiKey::ApiVersions,
                versions::API_VERSIONS,
                CORRELATION_ID,
            );

            ApiVersionsResponse::default().encode(&mut body, versions::API_VERSIONS);

            let body = body.into_bytes();
            probe
                .write_all(&[&u32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat())
                .unwrap();
            probe.read_to_end(&mut Vec::new()).unwrap();
        });

        await_room(&target, pending.len()).unwrap();
        assert_eq!(all_accepted.try_iter().count(), PENDING_MAX);
    }
}
