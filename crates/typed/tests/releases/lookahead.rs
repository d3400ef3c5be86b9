//! What looking ahead in a batch may see, and that it changes no result.

use std::cell::RefCell;

use wire::cluster::rules::DEFAULTS_FORMAT;

use crate::member::{Member, program};
use crate::typed::{
    Codec, Context, DiskTable, HashTable, Lookahead, QueryContext, Service, State, encode_request,
};

const PANICS: u8 = 13;

thread_local! {
    static SEEN: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default, State)]
struct Counts {
    in_memory: HashTable<String, u8>,
    on_disk: DiskTable<u8, u8>,
}

impl Service for Counts {
    type Command = u8;
    type Query = ();
    type Answer = usize;

    fn execute(&mut self, _: &mut Context<'_, Self>, number: u8) -> usize {
        self.in_memory.update_or_default(number.to_string(), |it| *it += 1);
        self.on_disk.insert(number, number);
        self.on_disk.len()
    }

    fn look_ahead<'a>(&'a self, ahead: &mut Lookahead<'a>, &number: &u8) {
        SEEN.with_borrow_mut(|it| it.push(number));
        for key in 0..=100 {
            self.in_memory.prefetch(ahead, key.to_string().as_str());
            self.on_disk.prefetch(ahead, &key);
        }
        assert_ne!(number, PANICS);
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> usize {
        0
    }
}

fn member() -> Member {
    Member::new(program::<Counts>, DEFAULTS_FORMAT)
}

fn request(key: Option<&[u8]>, number: u8) -> Vec<u8> {
    encode_request(Codec::Json, key, &number).unwrap()
}

#[test]
fn answers_and_hashes_are_the_same_and_a_command_is_decoded_once() {
    let (mut plain, mut ahead) = (member(), member());
    let keyed = |number| request(Some(b"key"), number);
    for bytes in
        [keyed(1), keyed(1), keyed(2), request(None, PANICS), b"[".into(), request(None, 3)]
    {
        ahead.look_ahead(b"", 1, std::slice::from_ref(&bytes));
        assert_eq!((ahead.request(&bytes), ahead.hash()), (plain.request(&bytes), plain.hash()));
    }
    SEEN.take();
    ahead.look_ahead(b"", 1, &[request(None, 4)]);
    assert_eq!((ahead.request(&request(None, 4)), SEEN.take()), (b"4".to_vec(), vec![4]));
}

#[test]
fn it_sees_nothing_that_is_skipped_forbidden_repeated_or_out_of_order() {
    let mut member = member();
    member.request(&request(None, 0));
    let batch = [request(None, 1), request(None, 2), request(Some(b"key"), 3)];
    let seen = |member: &mut Member, sender: &[u8], distance| {
        SEEN.take();
        let position = member.look_ahead(sender, distance, &batch);
        (SEEN.take(), position)
    };
    let (all, position) = seen(&mut member, b"", 1);
    assert_eq!(all, [1, 2, 3]);
    for (sender, distance) in [(&b"user:ann"[..], 1), (b"", 0), (b"", 2)] {
        assert!(seen(&mut member, sender, distance).0.is_empty());
    }
    member.managed().skip(position);
    assert_eq!(seen(&mut member, b"", 1).0, [2]);
}
