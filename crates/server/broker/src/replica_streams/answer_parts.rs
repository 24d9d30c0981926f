//! The producer state for a follower that begins at the tiered end. The state may take megabytes, and travels in parts
//! on the catch-up stream. No other answer comes between the parts of one answer.

use bytes::BytesMut;
use klamm_proto::replica::v1::subscription_answer::Answer;
use klamm_proto::replica::v1::{SubscriptionAnswer, Tiered};

use super::convert::MessageError;
use super::dial::MESSAGE_BYTES_MAX;

const PART_BYTES: usize = 128 << 10;

/// The leader's side: the messages that carry an answer, in order.
pub fn split(mut answer: SubscriptionAnswer) -> Vec<SubscriptionAnswer> {
    let mut parts = Vec::new();
    while let Some(Answer::Tiered(tiered)) = &mut answer.answer
        && tiered.producers.len() > PART_BYTES
    {
        let part = Tiered {
            epochs: Vec::new(),
            producers: tiered.producers.split_to(PART_BYTES),
            bytes_left: tiered.producers.len() as u64,
        };
        parts.push(SubscriptionAnswer {
            topic_id: answer.topic_id.clone(),
            answer: Some(Answer::Tiered(part)),
            ..answer
        });
    }
    parts.push(answer);
    parts
}

/// The follower's side: the parts that have arrived on one stream.
#[derive(Debug, Default)]
pub struct AnswerJoiner {
    producers: BytesMut,
    bytes_left: u64,
}

impl AnswerJoiner {
    /// Returns the answer once it is complete.
    pub fn add(&mut self, mut answer: SubscriptionAnswer) -> Result<Option<SubscriptionAnswer>, MessageError> {
        let Some(Answer::Tiered(part)) = &mut answer.answer else {
            return Ok(Some(answer));
        };
        let expected = part.bytes_left.saturating_add(part.producers.len() as u64);
        let continues = self.bytes_left == 0 || self.bytes_left == expected;
        if !continues || expected > MESSAGE_BYTES_MAX as u64 {
            return Err(MessageError::AnswerPart);
        }
        self.producers.extend_from_slice(&part.producers);
        self.bytes_left = part.bytes_left;
        if self.bytes_left > 0 {
            return Ok(None);
        }
        part.producers = std::mem::take(&mut self.producers).freeze();
        Ok(Some(answer))
    }
}

#[cfg(test)]
mod tests {
    use klamm_proto::replica::v1::EpochStart;

    use super::*;

    fn answer(bytes: usize) -> SubscriptionAnswer {
        let tiered = Tiered {
            epochs: vec![EpochStart::default()],
            producers: (0..bytes).map(|index| (index % 251) as u8).collect(),
            bytes_left: 0,
        };
        SubscriptionAnswer {
            number: 7,
            answer: Some(Answer::Tiered(tiered)),
            ..SubscriptionAnswer::default()
        }
    }

    #[test]
    fn the_parts_of_an_answer_are_joined() {
        let mut joiner = AnswerJoiner::default();
        for (bytes, count) in [(10, 1), (PART_BYTES, 1), (3 * PART_BYTES + 1, 4)] {
            let parts = split(answer(bytes));
            assert_eq!(parts.len(), count);
            let joined: Vec<_> = parts.into_iter().filter_map(|part| joiner.add(part).unwrap()).collect();
            assert_eq!(joined, [answer(bytes)]);
        }
    }

    #[test]
    fn a_missing_part_ends_the_stream() {
        let (mut joiner, mut parts) = (AnswerJoiner::default(), split(answer(3 * PART_BYTES)));
        assert_eq!(joiner.add(parts.remove(0)).unwrap(), None);
        assert!(matches!(joiner.add(parts.remove(1)), Err(MessageError::AnswerPart)));
    }
}
