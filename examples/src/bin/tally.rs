//! Adds up amounts. It has one of each thing that a client can use: a command, a query, a table to
//! copy, a topic, reports, and a codec of its own.

use coracle::typed::{
    Codec, Context, Data, Events, Options, PlainCodec, PlainMessages, QueryContext, Refusal,
    Reports, Service, State, Table,
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Data)]
struct Add {
    amount: u32,
    /// Who gets a receipt. Only then is there an event too.
    recipient: Option<i64>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, Data)]
struct Total {
    count: i64,
    sum: i64,
}

#[derive(Serialize, Deserialize, Data)]
struct Added {
    amount: u32,
}

#[derive(Serialize, Deserialize, Data)]
struct Receipt {
    amount: u32,
}

#[derive(Default, State)]
struct Tally {
    total: Total,
    /// The last amount of each recipient.
    latest: Table<i64, u32>,
}

impl Service for Tally {
    type Command = Add;
    type Query = ();
    type Answer = Total;
    const PLAIN_MESSAGES: Option<PlainMessages<Self>> = Some(PlainMessages::new());

    fn execute(
        &mut self,
        context: &mut Context<'_, Self>,
        Add { amount, recipient }: Add,
    ) -> Total {
        if let Some(recipient) = recipient {
            // An amount without its receipt is not added.
            if context.report(recipient, &Receipt { amount }).is_err() {
                return self.total;
            }
            context.topic("added").emit(&Added { amount }).expect("it is short");
            self.latest.insert(recipient, amount);
        }
        self.total.count += 1;
        self.total.sum = self.total.sum.saturating_add(amount.into());
        self.total
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Total {
        self.total
    }

    fn may_copy(&self, _: &str, _: &str) -> bool {
        true
    }

    fn may_receive(&self, _: &str, _: i64) -> bool {
        true
    }

    fn configure(options: &mut Options) {
        // Clients in any language read JSON.
        options.report_codec = Codec::Json;
        // Room for the receipts of a full window of commands.
        options.reports.window_bytes = 4 << 20;
    }
}

/// A command is an amount, and its answer the sum.
impl PlainCodec for Tally {
    fn decode_command(message: &[u8]) -> Option<Add> {
        Some(Add { amount: u32::from_le_bytes(message.try_into().ok()?), recipient: None })
    }

    fn encode_answer(total: &Total, _: &[u8], target: &mut Vec<u8>) {
        target.extend(total.sum.to_le_bytes());
    }

    fn encode_refusal(_: Refusal, _: &[u8], target: &mut Vec<u8>) {
        target.extend((-1_i64).to_le_bytes());
    }
}

impl Events for Tally {
    type Event = Added;
}

impl Reports for Tally {
    type Report = Receipt;
}

fn main() -> std::process::ExitCode {
    coracle::typed::run::<Tally>()
}
