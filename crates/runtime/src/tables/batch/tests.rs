use std::collections::BTreeMap;

use super::*;
use crate::random::Rng;

type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Few letters make keys that begin with each other, or differ only in zeros at the end.
fn bytes(rng: &mut Rng) -> Vec<u8> {
    let prefix = std::iter::repeat_n(1, 6 * rng.below(4) as usize);
    prefix.chain((0..rng.below(5)).map(|_| [0, 1, 255][rng.below(3) as usize])).collect()
}

fn borrowed<'a>((key, value): (&'a Vec<u8>, &'a Option<Vec<u8>>)) -> Entry<'a> {
    (key, value.as_deref())
}

#[test]
fn it_equals_a_map_and_its_size_shows_no_undone_insert() {
    for has_look_ups in [false, true] {
        let (rng, mut model) = (&mut Rng::new(1, "batch"), Model::new());
        let [mut batch, mut never_undone] = [has_look_ups; 2].map(Batch::new);
        for round in 0..400 {
            let (is_kept, mut next) = (rng.chance(0.7), model.clone());
            batch.checkpoint();
            for _ in 0..rng.below(30) {
                let key = match rng.chance(0.5) {
                    true => bytes(rng),
                    false => {
                        [&[255; 5][..], &(next.len() as u64 + rng.below(2)).to_be_bytes()].concat()
                    }
                };
                assert_eq!(batch.get(&key), next.get(&key).map(Option::as_deref));
                let value = rng.chance(0.8).then(|| bytes(rng).repeat(rng.below(40) as usize));
                batch.insert(&key, value.as_deref());
                if is_kept {
                    never_undone.insert(&key, value.as_deref());
                }
                next.insert(key, value);
                let [one, other] = [bytes(rng), bytes(rng)];
                if round > 20 && rng.chance(0.1) {
                    let (start, end) = (one.clone().min(other.clone()), one.clone().max(other));
                    let expected = next.range(start.clone()..end.clone()).map(borrowed);
                    assert!(batch.range(&start..&end, false).eq(expected.clone()));
                    assert!(batch.range(&start..&end, true).eq(expected.rev()));
                    assert_eq!(batch.get(&one), next.get(&one).map(Option::as_deref));
                }
            }
            match is_kept {
                true => model = next,
                false => batch.roll_back(|_| {}),
            }
            let sizes = [&batch, &never_undone].map(|it| (it.size(), it.fallen_bytes()));
            assert_eq!(sizes[0], sizes[1]);
            if round % 20 == 0 {
                let (copy, removals) = (batch.clone(), model.values().filter(|it| it.is_none()));
                assert!(copy.sorted().iter().eq(model.iter().map(borrowed)));
                assert_eq!(copy.sorted().removals, removals.count() as u64);
            }
        }
    }
}

#[test]
fn a_row_that_changes_often_is_held_once() {
    let mut batch = Batch::new(true);
    for round in 0..2_000 {
        if round % 500 == 0 {
            batch.checkpoint();
        }
        [[0], [1]].iter().for_each(|key| _ = batch.insert(key, Some(&vec![7; 50_000 + round])));
        assert!(batch.bytes.capacity() + batch.journal.bytes.capacity() < 500_000);
    }
}

#[test]
fn keys_that_overtake_each_other_count_as_rising() {
    let share = |spread| {
        let (mut rng, mut batch) = (Rng::new(1, "rising"), Batch::new(false));
        (0..10_000).for_each(|it| _ = batch.insert(&(it + rng.below(spread)).to_be_bytes(), None));
        100 * batch.fallen_bytes() / batch.size()
    };
    assert!(share(100) < 2 && (45..55).contains(&share(1 << 40)));
}
