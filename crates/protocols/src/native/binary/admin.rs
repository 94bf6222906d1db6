//! ADMIN, which runs a request of the JSON admin model.

use crate::native::admin::execute_json;
use crate::native::binary::handler::Handler;
use crate::refusal::Refused;
use courant_wire::binary::reply;

impl Handler {
    /// Runs a request and adds its reply.
    pub(super) async fn admin(&mut self, req: u32, json: &[u8]) -> Result<(), Refused> {
        let answer = execute_json(&mut self.session, json).await?;
        if req != 0 {
            reply::ok(&mut self.replies, req, 0, answer.as_bytes());
        }
        Ok(())
    }
}
