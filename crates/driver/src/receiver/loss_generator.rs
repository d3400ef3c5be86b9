//! Artificial loss, for testing applications. Decides which incoming datagrams are dropped by the
//! receiver agent and by the sender agent.
//!
//! The decisions depend only on the options and on the datagrams that the caller passes in.

use std::collections::BTreeMap;

use runtime::random::Rng;
use wire::frame::{FrameType, TYPE_OFFSET, decode_data};

use crate::config::{FixedLoss, Interceptor, InterceptorConfig, MultiGapLoss, RandomLoss};

/// Largest number of streams for which a `LossGenerator::Ranges` keeps state. Once a generator has
/// reached this limit, it drops no more data in any stream. Without the limit, datagrams with many
/// different stream ids or session ids could fill the memory.
const STREAMS_MAX: usize = 1000;

/// The configured interceptors. A datagram that one of them drops does not reach the next.
pub(crate) struct LossGenerators(Vec<LossGenerator>);

impl LossGenerators {
    /// `None` if the options name no interceptor.
    pub(crate) fn new(config: &InterceptorConfig) -> Option<Self> {
        // `Config::check` ensures that each interceptor has its parameters.
        let generator = |interceptor: &Interceptor| match interceptor {
            Interceptor::Loss => config.random.map(LossGenerator::random),
            Interceptor::FixedLoss => {
                config.fixed.map(|loss| LossGenerator::ranges(LostRanges::Fixed(loss)))
            }
            Interceptor::MultiGapLoss => {
                config.multi_gap.map(|loss| LossGenerator::ranges(LostRanges::MultiGap(loss)))
            }
        };
        let generators: Vec<_> = config.incoming.0.iter().filter_map(generator).collect();
        (!generators.is_empty()).then_some(Self(generators))
    }

    /// Whether to drop this datagram.
    pub(crate) fn should_drop(&mut self, datagram: &[u8]) -> bool {
        self.0.iter_mut().any(|generator| generator.should_drop(datagram))
    }
}

/// One interceptor with its state.
enum LossGenerator {
    Random {
        loss: RandomLoss,
        rng: Rng,
    },
    /// Drops data only when it arrives for the first time. Retransmitted data is not dropped.
    Ranges {
        ranges: LostRanges,
        /// For each stream and session, the term offset at which the last dropped datagram ends.
        dropped_to: BTreeMap<(i32, i32), i64>,
    },
}

impl LossGenerator {
    fn random(loss: RandomLoss) -> Self {
        Self::Random { loss, rng: Rng::new(loss.seed.cast_unsigned(), "artificial loss") }
    }

    fn ranges(ranges: LostRanges) -> Self {
        Self::Ranges { ranges, dropped_to: BTreeMap::new() }
    }

    fn should_drop(&mut self, datagram: &[u8]) -> bool {
        match self {
            Self::Random { loss, rng } => {
                has_type_in(loss.message_mask, datagram) && rng.chance(loss.rate)
            }
            Self::Ranges { ranges, dropped_to } => {
                let Some(datagram) = decode_data(datagram) else { return false };
                let header = &datagram.header;
                let start = i64::from(header.term_offset);
                let end = start + datagram.bytes.len() as i64;
                let stream = (header.stream_id.0, header.session_id.0);
                let is_data = header.frame_type == FrameType::DATA && !datagram.is_heartbeat();
                let is_dropped = is_data
                    && ranges.overlap(header.term_id.0, start, end)
                    && dropped_to.get(&stream).is_none_or(|&dropped_to| start >= dropped_to)
                    && dropped_to.len() < STREAMS_MAX;
                if is_dropped {
                    dropped_to.insert(stream, end);
                }
                is_dropped
            }
        }
    }
}

/// Whether the mask has the bit for the frame type of this datagram.
fn has_type_in(mask: u32, datagram: &[u8]) -> bool {
    let Some(&[low, high]) = datagram.get(TYPE_OFFSET..TYPE_OFFSET + 2) else { return false };
    let frame_type = u32::from(u16::from_le_bytes([low, high]));
    1_u32.checked_shl(frame_type).is_some_and(|bit| mask & bit != 0)
}

/// The ranges of a term in which data is dropped.
enum LostRanges {
    Fixed(FixedLoss),
    MultiGap(MultiGapLoss),
}

impl LostRanges {
    /// Whether data from `start` to `end` in this term has bytes in one of the ranges.
    fn overlap(&self, term_id: i32, start: i64, end: i64) -> bool {
        let (lost_term_id, lost_start, length) = match self {
            Self::Fixed(loss) => (loss.term_id, i64::from(loss.term_offset), loss.length),
            Self::MultiGap(loss) => {
                let radix = i64::from(loss.gap_radix.get());
                // The last gap that begins before `end`. The first one is number 1.
                let number = ((end - 1) / radix).min(i64::from(loss.total_gaps));
                if number < 1 {
                    return false;
                }
                (loss.term_id, number * radix, loss.gap_length)
            }
        };
        term_id == lost_term_id && start < lost_start + i64::from(length) && lost_start < end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use wire::frame::DataHeader;
    use wire::position::TermId;

    /// The generator of one interceptor with these parameters.
    fn generator(interceptor: &str, parameters: &str) -> LossGenerators {
        let mut config = Config::default();
        let bindings = "aeron.udp.channel.transport.bindings";
        let property = format!("{bindings}.{}.args", interceptor.replace('-', "."));
        config.set("aeron.udp.channel.incoming.interceptors", interceptor).unwrap();
        config.set(&property, parameters).unwrap();
        assert_eq!(config.check(), Ok(()));
        LossGenerators::new(&config.interceptors).unwrap()
    }

    /// A datagram with one frame of this length. A length of 0 makes a heartbeat.
    fn datagram(frame_type: FrameType, term_id: i32, term_offset: i32, length: i32) -> Vec<u8> {
        let term_id = TermId(term_id);
        let header = DataHeader {
            frame_length: length,
            frame_type,
            term_id,
            term_offset,
            ..DataHeader::default()
        };
        let mut bytes = header.to_bytes().to_vec();
        bytes.resize(usize::try_from(length.max(32)).unwrap(), 1);
        bytes
    }

    /// The offsets at which data of a term is dropped, if it arrives in frames of 1024 bytes.
    fn dropped(generators: &mut LossGenerators, term_id: i32) -> Vec<i32> {
        let offsets = (0..16).map(|frame| frame * 1024);
        let is_dropped = |offset: &i32| {
            generators.should_drop(&datagram(FrameType::DATA, term_id, *offset, 1024))
        };
        offsets.filter(is_dropped).collect()
    }

    #[test]
    fn without_interceptors_there_is_no_generator() {
        assert!(LossGenerators::new(&Config::default().interceptors).is_none());
    }

    #[test]
    fn fixed_loss_drops_one_range_of_a_term_once() {
        let mut generators = generator("fixed-loss", "term-id=5|term-offset=1500|length=1000");
        assert!(dropped(&mut generators, 4).is_empty(), "other terms are not affected");
        assert!(
            !generators.should_drop(&datagram(FrameType::DATA, 5, 1536, 0)),
            "heartbeats are not dropped"
        );
        assert_eq!(dropped(&mut generators, 5), [1024, 2048]);
        assert!(dropped(&mut generators, 5).is_empty(), "retransmitted data is not dropped");
    }

    #[test]
    fn multi_gap_loss_drops_a_range_at_each_multiple_of_the_radix_once() {
        let parameters = "term-id=0|gap-radix=4096|gap-length=1025|total-gaps=2";
        let mut generators = generator("multi-gap-loss", parameters);
        assert_eq!(dropped(&mut generators, 0), [4096, 5120, 8192, 9216]);
        assert!(dropped(&mut generators, 0).is_empty(), "retransmitted data is not dropped");
    }

    #[test]
    fn the_mask_of_random_loss_selects_frame_types() {
        let mut generators = generator("loss", "rate=1|recv-msg-mask=0xF");
        let mut should_drop = |frame_type| generators.should_drop(&datagram(frame_type, 0, 0, 64));
        let selected =
            [FrameType::PADDING, FrameType::DATA, FrameType::NAK, FrameType::STATUS_MESSAGE];
        assert!(selected.into_iter().all(&mut should_drop));
        let others = [FrameType::ERROR, FrameType::SETUP, FrameType::EXTENSION];
        assert!(!others.into_iter().any(&mut should_drop));
        assert!(!generators.should_drop(&[0; 7]), "a datagram without a frame type is not dropped");
    }

    #[test]
    fn random_loss_depends_on_the_seed_and_drops_only_frame_types_in_its_mask() {
        let draw = |seed: u32| {
            let parameters = format!("rate=0.5|seed={seed}|recv-msg-mask=0x2");
            let mut generators = generator("loss", &parameters);
            let padding = datagram(FrameType::PADDING, 0, 0, 32);
            assert!((0..100).all(|_| !generators.should_drop(&padding)));
            dropped(&mut generators, 0)
        };
        assert!((1..16).contains(&draw(7).len()));
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
