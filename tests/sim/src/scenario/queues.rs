//! The commands that use the register of a scenario as a job queue. They take the options of `execute`.
//!
//! - `queue c1 push a b` appends elements.
//! - `queue c1 pop` removes the first element, and has its reply kept for as long as a gateway would.
//! - `queue c1 restamp` repeats the client's last pop with a new timestamp, and `queue c1 confirm` confirms
//!   its reply.
//!
//! The state `{b1.2 ["b"] r2, 1 kept}` has one unconfirmed reply.

use super::Scenario;
use super::client::RequestOptions;
use crate::faults::space;
use crate::kernel::true_wall_ms;
use anser_machine::{DiskSpace, SpaceLevel};
use anser_model::Hlc;
use anser_model::state::register::{ASKING_MS_MAX, Keeping, ReplyConfirmation, Request, RequestExtension};
use anser_model::types::operation::{Command, End, ListCommand};
use anser_proto::client::ClientRequest;
use bytes::Bytes;

impl Scenario {
    /// Sends a request for the queue from client `c`.
    pub(super) fn use_queue(
        &mut self,
        c: usize,
        words: &[&str],
        options: &RequestOptions,
    ) -> Result<(), String> {
        let request = match words {
            ["push", elements @ ..] => {
                let items = elements.iter().map(|element| Bytes::from(element.to_string())).collect();
                let push = ListCommand::Push { end: End::Back, items, needs_key: false };
                self.new_request(c, Command::List(push), options)
            }
            ["pop"] => {
                let pop = ListCommand::Pop { from: End::Front, count: 1 };
                let request = self.new_request(c, Command::List(pop), options);
                let until = Hlc::from_ms(request.issued.ms() + ASKING_MS_MAX);
                let keeping = Some(Keeping { first: request.issued, until });
                Request {
                    extension: Some(Box::new(RequestExtension { keeping, ..Default::default() })),
                    ..request
                }
            }
            ["restamp"] => {
                let client = &mut self.clients[c];
                client.clock = client.clock.tick(true_wall_ms(self.world.cluster.now()));
                Request { issued: client.clock, retry: true, ..self.last_request(c)? }
            }
            ["confirm"] => {
                let Request { rid, issued, .. } = self.last_request(c)?;
                Request::confirming(vec![ReplyConfirmation { hash: rid.sequential_hash(), latest: issued }])
            }
            _ => return Err("expected one of: push ELEMENT…, pop, restamp, confirm".into()),
        };
        self.send_request(c, self.special_slot()?, request, options);
        Ok(())
    }

    fn last_request(&self, c: usize) -> Result<Request, String> {
        match &self.clients[c].last {
            Some((ClientRequest::Execute(execute), _)) => Ok(execute.request.clone()),
            _ => Err("the client has sent no pop".into()),
        }
    }

    /// Reports a level of disk space on some nodes.
    pub(super) fn report_space(&mut self, level: &str, nodes: &[&str]) -> Result<(), String> {
        let disk_space = match level {
            "low" => DiskSpace { level: SpaceLevel::Low, free_bytes: 0, writable_bytes: 0 },
            "enough" => DiskSpace::default(),
            _ => return Err("expected one of: low, enough".into()),
        };
        for node in nodes {
            let n = self.node(node)?;
            space::publish(&mut self.world.cluster, n, disk_space);
        }
        Ok(())
    }
}
