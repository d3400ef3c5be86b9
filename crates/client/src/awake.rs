//! Lets a subscription with many elastic images poll only those that are not silent.
//!
//! A silent image falls asleep. When data arrives for a sleeping image, the driver rings a
//! bell, and the subscription polls that image again.

use std::collections::BTreeMap;

use memory::log::elastic::{Listener, Sleep};
use wire::control::CorrelationId;

use crate::image::Image;

/// An image falls asleep after this many polls without a fragment.
const EMPTY_POLLS_MAX: u8 = 8;

/// The images that are polled.
pub(crate) struct Awake {
    /// The index of each awake image, and its empty polls in a row.
    polled: Vec<(usize, u8)>,
    /// Each with the index and the correlation id of its image.
    sleeping: Vec<(usize, CorrelationId, Sleep)>,
    listener: Listener,
    /// Index in `polled` at which the next poll begins.
    next: usize,
}

impl Awake {
    /// Those of the images that have slept in `old` sleep on. `None` if none of them can sleep.
    pub(crate) fn new<'a>(
        images: impl Iterator<Item = &'a Image> + Clone,
        old: Option<Box<Self>>,
    ) -> Option<Box<Self>> {
        let next = old.as_ref().map_or(0, |it| it.next);
        let (listener, sleeps) = match old {
            Some(old) => (old.listener, old.sleeping),
            None => (Listener::new(images.clone().find_map(Image::bell)?), Vec::new()),
        };
        let mut sleeps: BTreeMap<_, _> = sleeps.into_iter().map(|(_, id, it)| (id, it)).collect();
        let mut awake = Self { polled: Vec::new(), sleeping: Vec::new(), listener, next };
        for (index, id) in images.map(Image::correlation_id).enumerate() {
            match sleeps.remove(&id) {
                Some(sleep) => awake.sleeping.push((index, id, sleep)),
                None => awake.polled.push((index, 0)),
            }
        }
        Some(Box::new(awake))
    }

    /// Calls `poll` for the awake images in turn, until `limit` fragments were read.
    pub(crate) fn poll<E>(
        &mut self,
        (entries, image_of): (&mut [E], impl Fn(&mut E) -> &mut Image),
        limit: usize,
        mut poll: impl FnMut(&mut Image, usize) -> usize,
    ) -> usize {
        self.listen();
        let (count, mut done) = (self.polled.len(), 0);
        let first = if self.next < count { self.next } else { 0 };
        self.next = first + 1;
        for turn in (first..count).chain(0..first) {
            if done >= limit {
                break;
            }
            let (index, empty_polls) = &mut self.polled[turn];
            let fragments = poll(image_of(&mut entries[*index]), limit - done);
            *empty_polls = if fragments == 0 { empty_polls.saturating_add(1) } else { 0 };
            done += fragments;
        }
        self.polled.retain_mut(|(index, empty_polls)| {
            if *empty_polls <= EMPTY_POLLS_MAX {
                return true;
            }
            *empty_polls = 0;
            let image = image_of(&mut entries[*index]);
            let Some(sleep) = image.fall_asleep() else { return true };
            self.sleeping.push((*index, image.correlation_id(), sleep));
            false
        });
        done
    }

    /// Lets the next poll begin with the image at `index`, if that is awake.
    pub(crate) fn begin_next_poll_at(&mut self, index: usize) {
        self.next = self.polled.iter().position(|it| it.0 == index).unwrap_or(self.next);
    }

    fn listen(&mut self) {
        if let Some(mut rings) = self.listener.listen() {
            let woken = self.sleeping.extract_if(.., |(.., sleep)| rings.wake(sleep));
            self.polled.extend(woken.map(|(index, ..)| (index, 0)));
        }
    }
}
