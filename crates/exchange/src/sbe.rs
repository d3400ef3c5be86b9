//! What the exchange shares with `ExchangeService.java`: its messages in SBE, and its snapshot.

use coracle::service::ClusterSessionId;
use coracle::typed::{ConnectionId, PlainCodec, PlainEvents, Refusal, Timestamp};
use exchange_sbe::answer_codec::{self, AnswerEncoder};
use exchange_sbe::event_codec::{self, EventEncoder};
use exchange_sbe::kind::Kind;
use exchange_sbe::message_header_codec::{ENCODED_LENGTH as HEADER_LENGTH, MessageHeaderDecoder};
use exchange_sbe::order_codec::{self, OrderDecoder};
use exchange_sbe::{ReadBuf, WriteBuf};

use crate::{Answer, Command, Exchange, Order, Resting, Side};

/// What a client of Aeron gets on its session when one of its orders trades.
#[derive(Debug)]
pub struct Fill {
    pub(crate) firm: u32,
    pub(crate) id: u64,
    pub(crate) price: i64,
    pub(crate) amount: i64,
    pub(crate) time: Timestamp,
}

impl PlainCodec for Exchange {
    fn decode_command(message: &[u8]) -> Option<Command> {
        message.get(..HEADER_LENGTH + usize::from(order_codec::SBE_BLOCK_LENGTH))?;
        let header = MessageHeaderDecoder::default().wrap(ReadBuf::new(message), 0);
        let expected = (order_codec::SBE_SCHEMA_ID, order_codec::SBE_TEMPLATE_ID);
        ((header.schema_id(), header.template_id()) == expected).then_some(())?;
        let order = OrderDecoder::default().header(header, 0);
        let (id, firm) = (order.id().cast_unsigned(), order.firm().cast_unsigned());
        let side = match order.kind() {
            Kind::BUY => Side::Buy,
            Kind::SELL => Side::Sell,
            Kind::CANCEL => return Some(Command::Cancel { id }),
            _ => return None,
        };
        let (instrument, price, amount) = (order.instrument(), order.price(), order.amount());
        Some(Command::Place(Order { id, firm, instrument, side, price, amount }))
    }

    fn encode_answer(answer: &Answer, _: &[u8], target: &mut Vec<u8>) {
        match *answer {
            Answer::Done { open, trades, volume } => {
                write_answer([open, trades.cast_signed(), volume], target);
            }
            Answer::Rejected(_) => write_answer(REJECTED, target),
        }
    }

    fn encode_refusal(_: Refusal, _: &[u8], target: &mut Vec<u8>) {
        write_answer(REJECTED, target);
    }
}

impl PlainEvents for Exchange {
    type PlainEvent = Fill;

    fn encode_event(fill: &Fill, target: &mut Vec<u8>) {
        let buffer = append(event_codec::SBE_BLOCK_LENGTH, target);
        let mut header = EventEncoder::default().wrap(buffer, HEADER_LENGTH).header(0);
        let mut event = header.parent().expect("a header has its message");
        event.kind(Kind::TRADE);
        event.topic(fill.firm.cast_signed());
        event.id(fill.id.cast_signed());
        event.price(fill.price);
        event.amount(fill.amount);
        event.time(fill.time.as_nanos());
    }
}

const REJECTED: [i64; 3] = [-1, 0, 0];

fn write_answer([open, trades, volume]: [i64; 3], target: &mut Vec<u8>) {
    let buffer = append(answer_codec::SBE_BLOCK_LENGTH, target);
    let mut header = AnswerEncoder::default().wrap(buffer, HEADER_LENGTH).header(0);
    let mut answer = header.parent().expect("a header has its message");
    answer.open(open);
    answer.trades(trades);
    answer.volume(volume);
}

fn append(block_length: u16, target: &mut Vec<u8>) -> WriteBuf<'_> {
    let start = target.len();
    target.resize(start + HEADER_LENGTH + usize::from(block_length), 0);
    WriteBuf::new(&mut target[start..])
}

/// Reads a record that `ExchangeService.onTakeSnapshot` has written.
pub(crate) fn import(exchange: &mut Exchange, record: &[u8]) -> Result<(), String> {
    let (words, order) = record.split_at_checked(16).ok_or("expected two numbers")?;
    let [owner, number] = [0, 1].map(|it| i64::from_le_bytes(words.as_chunks().0[it]));
    match (owner, Exchange::decode_command(order)) {
        (session, Some(Command::Place(order))) => {
            let connection = ConnectionId::of_plain(ClusterSessionId(session));
            let resting = Resting { number: number.cast_unsigned(), order };
            exchange.orders.insert((connection, order.id), resting);
        }
        _ if !order.is_empty() => return Err("expected a resting order".to_string()),
        (-1, _) => exchange.totals.commands = number.cast_unsigned(),
        // The count of an instrument's market data. Each topic counts by itself here.
        _ => {}
    }
    Ok(())
}
