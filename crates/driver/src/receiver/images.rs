//! The images of an endpoint, by stream and session.
//!
//! Datagrams of one session usually come in a row, so the image that was used last is checked
//! first. An endpoint may have thousands of images, so the receiver skips the idle images in each
//! pass.

use runtime::Nanos;

use super::image::ReceiverImage;

/// Stream id and session id.
pub(crate) type Key = (i32, i32);

/// Images sorted by key.
#[derive(Default)]
pub(crate) struct Images {
    list: Vec<ReceiverImage>,
    /// One entry for each image in `list`, in the same order; `None` if the image is not idle.
    idle: Vec<Option<Idle>>,
    /// Index to check first: that of the image that was used last. After an insertion or removal,
    /// another image may be at this index, so its key is compared.
    recent: usize,
}

/// The results of [`ReceiverImage::idle_until`] and [`ReceiverImage::next_deadline`]. They are
/// valid until the image is changed.
#[derive(Clone, Copy)]
struct Idle {
    until: Nanos,
    deadline: Nanos,
}

impl ReceiverImage {
    pub(super) fn key(&self) -> Key {
        let shape = &self.shared.shape;
        (shape.stream.0, shape.session.0)
    }
}

impl Images {
    /// Returns the index of the image with this key. If there is none, `Err` holds the index at
    /// which to insert it.
    fn index_of(&self, key: Key) -> Result<usize, usize> {
        match self.list.get(self.recent) {
            Some(image) if image.key() == key => Ok(self.recent),
            _ => self.list.binary_search_by_key(&key, ReceiverImage::key),
        }
    }

    /// The image of a stream and session. The caller may change it, so it is no longer idle.
    #[inline]
    pub(crate) fn get_mut(&mut self, key: Key) -> Option<&mut ReceiverImage> {
        self.recent = self.index_of(key).ok()?;
        *self.idle.get_mut(self.recent)? = None;
        self.list.get_mut(self.recent)
    }

    /// Adds an image, and replaces an older one with the same key.
    pub(crate) fn insert(&mut self, image: ReceiverImage) {
        match self.index_of(image.key()) {
            Ok(index) => (self.list[index], self.idle[index]) = (image, None),
            Err(index) => {
                self.list.insert(index, image);
                self.idle.insert(index, None);
            }
        }
    }

    pub(crate) fn remove(&mut self, key: Key) -> Option<ReceiverImage> {
        let index = self.index_of(key).ok()?;
        self.idle.remove(index);
        Some(self.list.remove(index))
    }

    pub(crate) const fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Key, &ReceiverImage)> {
        self.list.iter().map(|image| (image.key(), image))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (Key, &mut ReceiverImage)> {
        self.idle.fill(None);
        self.list.iter_mut().map(|image| (image.key(), image))
    }

    /// Calls `work` for each image that is not idle at `now`. `work` must run a pass of the image.
    #[inline]
    pub(crate) fn for_each_busy(&mut self, now: Nanos, mut work: impl FnMut(&mut ReceiverImage)) {
        for (image, idle) in self.list.iter_mut().zip(&mut self.idle) {
            if idle.is_none_or(|idle| idle.until <= now) {
                work(image);
                *idle =
                    image.idle_until().map(|until| Idle { until, deadline: image.next_deadline() });
            }
        }
    }

    /// The earliest time at which an image has to act without new input.
    pub(crate) fn next_deadline(&self) -> Nanos {
        let images = self.list.iter().zip(&self.idle);
        let deadlines = images
            .map(|(image, idle)| idle.map_or_else(|| image.next_deadline(), |it| it.deadline));
        deadlines.fold(Nanos::MAX, Nanos::min)
    }
}
