//! The images of an endpoint, by stream and session.
//!
//! Datagrams of one session usually come in a row, so the image that was used last is checked
//! first. An endpoint may have thousands of images, so the receiver skips the idle images in each
//! pass.

use runtime::Nanos;

use super::image::ReceiverImage;

/// Stream id and session id.
pub(crate) type Key = (i32, i32);

/// With more images than this, a pass does not even look at the idle ones until one may be due.
const ALWAYS_SCANNED_MAX: usize = 16;

/// Images sorted by key.
#[derive(Default)]
pub(crate) struct Images {
    list: Vec<ReceiverImage>,
    /// The keys of `list`, so that a search reads few cache lines.
    keys: Vec<Key>,
    /// One entry for each image in `list`, in the same order; `None` if the image is not idle.
    idle: Vec<Option<Idle>>,
    /// Index to check first: that of the image that was used last. After an insertion or removal,
    /// another image may be at this index, so its key is compared.
    recent: usize,
    /// The indexes of the images that are not idle, while `earliest` is set.
    busy: Vec<usize>,
    /// No idle image has an earlier deadline. `None` if the next pass has to look at all.
    earliest: Option<Nanos>,
}

/// The results of [`ReceiverImage::idle_until`] and [`ReceiverImage::next_deadline`]. They are
/// valid until the image is changed.
#[derive(Clone, Copy)]
struct Idle {
    until: Nanos,
    deadline: Nanos,
}

impl Idle {
    fn of(image: &ReceiverImage) -> Option<Self> {
        image.idle_until().map(|until| Self { until, deadline: image.next_deadline() })
    }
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
        if self.keys.get(self.recent) == Some(&key) {
            return Ok(self.recent);
        }
        self.keys.binary_search(&key)
    }

    /// The image of a stream and session. The caller may change it, so it is no longer idle.
    #[inline]
    pub(crate) fn get_mut(&mut self, key: Key) -> Option<&mut ReceiverImage> {
        self.recent = self.index_of(key).ok()?;
        if self.idle.get_mut(self.recent)?.take().is_some() && self.earliest.is_some() {
            self.busy.push(self.recent);
        }
        self.list.get_mut(self.recent)
    }

    /// Adds an image, and replaces an older one with the same key.
    pub(crate) fn insert(&mut self, image: ReceiverImage) {
        self.earliest = None;
        match self.index_of(image.key()) {
            Ok(index) => (self.list[index], self.idle[index]) = (image, None),
            Err(index) => {
                self.keys.insert(index, image.key());
                self.list.insert(index, image);
                self.idle.insert(index, None);
            }
        }
    }

    pub(crate) fn remove(&mut self, key: Key) -> Option<ReceiverImage> {
        let index = self.index_of(key).ok()?;
        self.earliest = None;
        self.idle.remove(index);
        self.keys.remove(index);
        let image = self.list.remove(index);
        if self.list.len() < self.list.capacity() / 4 {
            self.list.shrink_to(2 * self.list.len());
        }
        Some(image)
    }

    pub(crate) const fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Key, &ReceiverImage)> {
        self.list.iter().map(|image| (image.key(), image))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (Key, &mut ReceiverImage)> {
        self.earliest = None;
        self.idle.fill(None);
        self.list.iter_mut().map(|image| (image.key(), image))
    }

    /// Calls `work` for each image that is not idle at `now`. `work` must run a pass of the image.
    #[inline]
    pub(crate) fn for_each_busy(&mut self, now: Nanos, mut work: impl FnMut(&mut ReceiverImage)) {
        if let Some(earliest) = self.earliest.as_mut().filter(|it| now < **it) {
            return self.busy.retain(|&index| {
                work(&mut self.list[index]);
                self.idle[index] = Idle::of(&self.list[index]);
                self.idle[index].map(|idle| *earliest = idle.deadline.min(*earliest)).is_none()
            });
        }
        for (image, idle) in self.list.iter_mut().zip(&mut self.idle) {
            if idle.is_none_or(|idle| idle.until <= now) {
                work(image);
                *idle = Idle::of(image);
            }
        }
        if self.list.len() > ALWAYS_SCANNED_MAX {
            self.busy.clear();
            self.busy.extend((0..self.idle.len()).filter(|&index| self.idle[index].is_none()));
            let deadlines = self.idle.iter().flatten().map(|idle| idle.deadline);
            self.earliest = Some(deadlines.fold(Nanos::MAX, Nanos::min));
        }
    }

    /// The earliest time at which an image has to act without new input.
    pub(crate) fn next_deadline(&self) -> Nanos {
        if let Some(earliest) = self.earliest {
            let busy = self.busy.iter().map(|&index| self.list[index].next_deadline());
            return busy.fold(earliest, Nanos::min);
        }
        let images = self.list.iter().zip(&self.idle);
        let deadlines = images
            .map(|(image, idle)| idle.map_or_else(|| image.next_deadline(), |it| it.deadline));
        deadlines.fold(Nanos::MAX, Nanos::min)
    }
}
