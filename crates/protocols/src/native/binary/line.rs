//! LINE, which runs a text protocol command and returns the response as frames.

use crate::native::admin;
use crate::native::binary::handler::Handler;
use crate::refusal::Refused;
use courant_wire::binary::reply;
use courant_wire::text::Command;

impl Handler {
    /// Carries out a line and adds its replies.
    pub(super) async fn line(&mut self, req: u32, command: &Command<'_>) -> Result<(), Refused> {
        let words = admin::run(&mut self.session, command).await?;
        if req != 0 {
            for fields in &words.items {
                reply::item(&mut self.replies, req, fields.trim_ascii_start());
            }
            reply::ok(&mut self.replies, req, 0, words.ok.trim_ascii_start());
        }
        Ok(())
    }
}
