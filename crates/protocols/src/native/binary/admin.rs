//! ADMIN, which runs a request of the JSON admin model.

use crate::native::binary::handler::Handler;
use crate::refusal::Refused;
use courant_wire::admin::Request;
use courant_wire::binary::reply;

/// The size limit of an answer, which keeps it within the limit of a server frame.
const ANSWER_BYTES_MAX: usize = 16 << 20;

impl Handler {
    /// Runs a request and adds its reply.
    pub(super) async fn admin(&mut self, req: u32, json: &[u8]) -> Result<(), Refused> {
        let mut request = courant::convert::input::request(json)?;
        let answer = loop {
            let answer = self.session.execute(&request).await?;
            let answer = serde_json::to_vec(&answer).unwrap_or_default();
            match &mut request {
                _ if answer.len() <= ANSWER_BYTES_MAX => break answer,
                // A page may always be shorter than requested.
                Request::List(list) if list.count != Some(1) => {
                    list.count = Some(list.count.unwrap_or(100) / 2);
                }
                _ => return Err(Refused::bad_option("the answer exceeds 16 MiB. Request less")),
            }
        };
        if req != 0 {
            reply::ok(&mut self.replies, req, 0, &answer);
        }
        Ok(())
    }
}
