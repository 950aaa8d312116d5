//! Serializes results for people and tests. A result that is sent with `body:` or `format:` also shows its payload.

use super::{Encoder, PayloadEncoder};
use data_encoding::HEXLOWER;
use rarog_columns::batch::Rows;
use rarog_plan::plan::{NodeId, Payload, Plan};
use rarog_plan::value::text::write_json_string;

/// Serializes the results of one node.
pub struct ResultEncoder {
    pub record: Encoder,
    payload: Option<PayloadEncoder>,
}

impl ResultEncoder {
    /// Returns the encoder of each node that has results.
    pub fn of_nodes(plan: &Plan) -> Vec<Option<ResultEncoder>> {
        let nodes = (0..).zip(&plan.nodes).zip(plan.shown_payloads());
        nodes
            .map(|((id, node), payload)| node.op.emits_results().then(|| ResultEncoder::new(plan, id, payload)))
            .collect()
    }

    /// Returns the encoder for the records that leave any node, with the payload that they are sent as.
    pub fn of_node(plan: &Plan, node: NodeId) -> ResultEncoder {
        let own = plan.nodes[node as usize].op.payload().filter(|payload| payload.is_custom());
        ResultEncoder::new(plan, node, own.or(plan.shown_payloads()[node as usize]))
    }

    fn new(plan: &Plan, node: NodeId, payload: Option<&Payload>) -> ResultEncoder {
        ResultEncoder {
            record: Encoder::new(&plan.layouts[plan.nodes[node as usize].layout as usize]),
            payload: payload.map(|payload| PayloadEncoder::new(plan, node, payload)),
        }
    }

    /// Appends the line of `--output jsonl`.
    pub fn jsonl(&self, out: &mut Vec<u8>, rows: &Rows, row: usize) {
        self.record.jsonl(out, rows, row);
        if self.payload.is_some() {
            out.truncate(out.len() - b"}\n".len());
            self.payload(out, b",", rows, row);
            out.extend_from_slice(b"}\n");
        }
    }

    /// Appends `separator` and the member `payload`, `payload_hex` or `payload_error`, if the payload is custom.
    pub fn payload(&self, out: &mut Vec<u8>, separator: &[u8], rows: &Rows, row: usize) {
        let encoded = self.payload.as_ref().and_then(|payload| payload.payloads(&rows.take(&[row as u32])).pop());
        let (name, text) = match encoded {
            None => return,
            Some(Ok(payload)) if payload.is_binary() => ("payload_hex", HEXLOWER.encode(&payload.bytes)),
            Some(Ok(payload)) => ("payload", String::from_utf8_lossy(&payload.bytes).into_owned()),
            Some(Err(error)) => ("payload_error", error.to_string()),
        };
        out.extend_from_slice(separator);
        write_json_string(out, name);
        out.push(b':');
        write_json_string(out, &text);
    }
}
