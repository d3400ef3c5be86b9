//! Reads a stored value by the structure of its type, where serde cannot.
//!
//! serde buffers what is tagged, untagged or flattened. Its buffer has no integers of 128 bits, and
//! claims to be text, so that addresses, UUIDs and times expect another form than they wrote. It
//! also takes the first untagged variant that fits at all. `derive(Data)` generates calls of this
//! module, which gives each field its own bytes. It also reads such messages.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;

use rmp_serde::decode::{Deserializer, Error, ReadRefReader};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json_lenient::de::{Read as JsonSource, SliceRead};
use serde_json_lenient::{Deserializer as JsonReader, Error as JsonError};

use super::loss::{Comparison, Note};
use super::pack::{self, Entry, Head, NULL};
use super::record::encoded;
use crate::data::Data;
use crate::data::json::{self, packed};

/// Keeps the stack small. A deeper value is left to serde.
const DEPTH_MAX: usize = 200;

/// The result of reading a `T`.
pub type Read<T> = Result<T, Fault>;

/// Why a value cannot be read.
#[derive(Debug)]
pub struct Fault {
    /// The names of the fields and variants that lead to the value, the innermost first.
    path: Vec<&'static str>,
    text: String,
    /// serde would read the bytes, but as another value.
    pub(crate) is_final: bool,
}

impl Fault {
    pub(crate) fn new(text: impl ToString) -> Self {
        Self { path: Vec::new(), text: text.to_string(), is_final: false }
    }

    fn missing(name: &str) -> Self {
        Self::new(format!("missing field `{name}`"))
    }

    fn within(mut self, name: &'static str) -> Self {
        self.path.push(name);
        self
    }

    /// The position would be that within one value.
    fn of_json(error: JsonError) -> Self {
        let text = error.to_string();
        Self::new(text.rsplit_once(" at line ").map_or(&*text, |it| it.0))
    }

    pub(crate) fn into_text(mut self) -> String {
        self.path.reverse();
        match self.path.is_empty() {
            true => self.text,
            false => format!("{}: {}", self.path.join("."), self.text),
        }
    }
}

/// A stored value.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    source: Source<'a>,
    depth: usize,
    notes: &'a RefCell<Vec<Note>>,
    form: Form,
}

/// Where the bytes come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Stored,
    /// A message in MessagePack.
    Binary,
    /// A message in JSON, as [`packed::to_packed`] has turned it.
    Json,
    /// The null that stands for a field which a message lacks.
    Missing,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Packed(&'a [u8]),
    /// What the tag or the named fields have left of a map.
    Rest(&'a [Entry<'a>]),
}

/// How an enum names its variant, with the keys of tag and content.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum Tagging {
    External,
    Internal(&'static str),
    Adjacent(&'static str, &'static str),
}

/// A variant of the enum `T`.
pub struct Variant<T> {
    /// The name that is written, then the others that are read. Empty without a tag.
    pub names: &'static [&'static str],
    /// Reads the content.
    pub read: fn(Input<'_>) -> Read<T>,
}

impl<'a> Input<'a> {
    pub(crate) const fn new(bytes: &'a [u8], notes: &'a RefCell<Vec<Note>>, form: Form) -> Self {
        Self { source: Source::Packed(bytes), depth: 0, notes, form }
    }

    /// Reads a value whose structure is not known. Its first decoders are those that messages and
    /// snapshots need anyway, because each further one is compiled for all parts of `T`.
    pub fn parse<T: DeserializeOwned>(self) -> Read<T> {
        if self.form == Form::Json {
            return read_whole(JsonReader::from_slice(&self.text()?), |it| T::deserialize(it));
        }
        let bytes = self.bytes();
        rmp_serde::from_slice(&bytes).or_else(|error| {
            // In a flattened variant with several fields, serde writes the form for text.
            let mut reader = Deserializer::from_read_ref(&*bytes).with_human_readable();
            T::deserialize(&mut reader).map_err(|_| Fault::new(error))
        })
    }

    /// The same for a trusted field, which may be a `&'static str`.
    pub(crate) fn parse_trusted<T: Deserialize<'static>>(self) -> Read<T> {
        if self.form == Form::Json {
            return read_whole(JsonReader::from_reader(&*self.text()?), |it| T::deserialize(it));
        }
        let bytes = self.bytes();
        T::deserialize(&mut Deserializer::new(&*bytes)).or_else(|error| {
            let mut reader = Deserializer::new(&*bytes).with_human_readable();
            T::deserialize(&mut reader).map_err(|_| Fault::new(error))
        })
    }

    /// Reads a field that has a function for that.
    pub fn parse_with<T>(
        self,
        parse: impl FnOnce(&mut Deserializer<ReadRefReader<'_, [u8]>>) -> Result<T, Error>,
        parse_json: impl FnOnce(&mut JsonReader<SliceRead<'_>>) -> Result<T, JsonError>,
    ) -> Read<T> {
        match self.form {
            Form::Json => read_whole(JsonReader::from_slice(&self.text()?), parse_json),
            // serde does not call the function either, so such an `Option` is required.
            Form::Missing => Err(Fault::new("no value")),
            _ => parse(&mut Deserializer::from_read_ref(&*self.bytes())).map_err(Fault::new),
        }
    }

    /// Reads a struct or a variant without fields.
    pub fn unit(self) -> Read<()> {
        match self.source {
            Source::Packed(NULL | [0x90]) | Source::Rest(_) => Ok(()),
            Source::Packed(_) => Err(Fault::new("expected no content")),
        }
    }

    /// Begins to read named fields. `tag` is the key of an entry that belongs to none of them.
    pub fn fields(self, tag: Option<&str>) -> Read<Fields<'a>> {
        let mut entries = self.entries()?;
        tag.and_then(|tag| remove(&mut entries, tag, false));
        Ok(Fields { input: self, entries })
    }

    /// Begins to read the fields of a tuple that has `count` of them.
    pub fn tuple(self, count: usize) -> Read<Fields<'a>> {
        let entries: Vec<_> = self.items()?.into_iter().rev().map(|it| (NULL, it)).collect();
        match entries.len() <= count {
            true => Ok(Fields { input: self, entries }),
            false => Err(Fault::new(format!("expected {count} items, not {}", entries.len()))),
        }
    }

    /// Reads an enum. Of several variants that fit, it takes the first that encodes to the stored
    /// bytes, or else the nearest.
    pub fn variant<T: Serialize>(self, tagging: Tagging, variants: &[Variant<T>]) -> Read<T> {
        let untagged = variants.iter().filter(|it| it.names.is_empty());
        if untagged.clone().next().is_none() {
            return self.tagged(tagging, variants);
        }
        let (stored, start) = (self.bytes(), self.notes.borrow().len());
        let mut best: Option<(_, T, Vec<Note>)> = None;
        for variant in [None].into_iter().chain(untagged.map(Some)) {
            let result = match variant {
                None => self.tagged(tagging, variants),
                Some(variant) => self.part(self.source).and_then(variant.read),
            };
            let notes = self.notes.borrow_mut().split_off(start);
            let Ok(value) = result else { continue };
            let Ok(bytes) = encoded(&value) else { continue };
            let distance = (bytes != *stored).then(|| distance(&stored, &bytes, &notes));
            if best.as_ref().is_none_or(|best| distance < best.0) {
                best = Some((distance, value, notes));
            }
            if distance.is_none() {
                break;
            }
        }
        let (_, value, notes) = best.ok_or_else(|| Fault::new("no variant fits"))?;
        self.notes.borrow_mut().extend(notes);
        Ok(value)
    }

    fn tagged<T>(self, tagging: Tagging, variants: &[Variant<T>]) -> Read<T> {
        let mut value = None;
        let names_of = |index: usize| variants[index].names;
        self.read_tagged(tagging, (variants.len(), &names_of), &mut |index, content| {
            value = Some((variants[index].read)(content)?);
            Ok(())
        })?;
        Ok(value.expect("the variant has been read"))
    }

    /// Finds the variant among so many, and lets `read` have its index and its content.
    fn read_tagged(
        self,
        tagging: Tagging,
        (count, names_of): (usize, &dyn Fn(usize) -> &'static [&'static str]),
        read: &mut dyn FnMut(usize, Input<'_>) -> Read<()>,
    ) -> Read<()> {
        let find = |name| {
            let name = pack::text(name)?;
            let written = (0..count).find(|it| names_of(*it).first() == Some(&name));
            written.or_else(|| (0..count).find(|it| names_of(*it).contains(&name)))
        };
        let mut entries;
        let (name, content) = match (tagging, self.source) {
            (Tagging::External, Source::Packed(name)) if pack::text(name).is_some() => {
                (Some(name), Source::Packed(NULL))
            }
            (Tagging::External, _) => {
                entries = self.entries()?;
                let entry = entries.iter().find(|it| find(it.0).is_some());
                let (name, content) = entry.or_else(|| entries.first()).copied().unzip();
                (name, Source::Packed(content.unwrap_or(NULL)))
            }
            (Tagging::Internal(tag), _) => {
                entries = self.entries()?;
                (remove(&mut entries, tag, false), Source::Rest(&entries))
            }
            (Tagging::Adjacent(tag, content), _) => {
                entries = self.entries()?;
                let content = remove(&mut entries, content, false).unwrap_or(NULL);
                (remove(&mut entries, tag, false), Source::Packed(content))
            }
        };
        let name = name.ok_or_else(|| Fault::new("the name of the variant is missing"))?;
        let unknown = || Fault::new(format!("no variant `{}`", pack::text(name).unwrap_or("")));
        let index = find(name).ok_or_else(unknown)?;
        self.note(Note::kept(name));
        let result = self.part(content).and_then(|it| read(index, it));
        result.map_err(|it| it.within(names_of(index)[0]))
    }

    pub(crate) fn option<T: Data>(self) -> Read<Option<T>> {
        match self.source {
            Source::Packed(NULL) => Ok(None),
            Source::Packed(_) => T::read_stored_value(self.part(self.source)?).map(Some),
            // A flattened `None` leaves no trace.
            Source::Rest(entries) => {
                let start = self.notes.borrow().len();
                let is_stored = |value: &T| {
                    let bytes = encoded(value).unwrap_or_default();
                    let (own, is_taken) = (keys(&bytes), self.taken_since(start));
                    entries.iter().any(|it| own.contains(it.0) || is_taken(it))
                };
                let value = T::read_stored_value(self.part(self.source)?).ok().filter(is_stored);
                if value.is_none() {
                    self.notes.borrow_mut().truncate(start);
                }
                Ok(value)
            }
        }
    }

    pub(crate) fn list<T: Data, List: FromIterator<T>>(self) -> Read<List> {
        self.items()?.into_iter().map(|it| self.read(it)).collect()
    }

    pub(crate) fn map<K: Data, V: Data, Map: FromIterator<(K, V)>>(self) -> Read<Map> {
        let entries = self.entries()?;
        entries.iter().for_each(|(key, _)| self.note(Note::data_key(key)));
        entries.into_iter().map(|(key, value)| Ok((self.key(key)?, self.read(value)?))).collect()
    }

    /// In JSON each key is a text, so any other is written into one: `"7"`, or `"[1,2]"`.
    fn key<K: Data>(self, key: &'a [u8]) -> Read<K> {
        self.read(key).or_else(|fault| {
            let text = pack::text(key).filter(|_| self.form == Form::Json);
            let inner = text.and_then(|it| packed::to_packed(it.as_bytes())).ok_or(fault)?;
            self.note(Note::QuotedKey);
            Input { notes: &RefCell::default(), ..self }.read(&inner)
        })
    }

    /// The decoder would read a negative number as a huge one.
    pub(crate) fn unsigned(self) -> Read<u128> {
        match pack::head(&self.bytes()) {
            Some((Head::Integer(..0), _)) => {
                Err(Fault { is_final: true, ..Fault::new("a negative number is no u128") })
            }
            _ => self.parse(),
        }
    }

    fn read<T: Data>(self, bytes: &'a [u8]) -> Read<T> {
        T::read_stored_value(self.part(Source::Packed(bytes))?)
    }

    fn part(self, source: Source<'a>) -> Read<Self> {
        match self.depth < DEPTH_MAX {
            true => Ok(Self { source, depth: self.depth + 1, ..self }),
            false => Err(Fault::new("nested too deep")),
        }
    }

    fn note(self, note: Note) {
        self.notes.borrow_mut().push(note);
    }

    /// Says whether, by the notes from `start` on, a field or a variant has read an entry, perhaps
    /// by another name than it writes.
    fn taken_since(self, start: usize) -> impl Fn(&Entry<'_>) -> bool + use<> {
        let notes: BTreeSet<_> = self.notes.borrow()[start..].iter().copied().collect();
        move |(key, value)| notes.contains(&Note::kept(key)) || notes.contains(&Note::taken(value))
    }

    fn bytes(self) -> Cow<'a, [u8]> {
        match self.source {
            Source::Packed(bytes) => bytes.into(),
            Source::Rest(entries) => pack::map_of(entries).into(),
        }
    }

    fn text(self) -> Read<Vec<u8>> {
        let text = packed::to_text(&self.bytes()).filter(|it| !json::may_lose_digits(it));
        text.ok_or_else(|| Fault::new("a number would lose digits"))
    }

    fn entries(self) -> Read<Vec<Entry<'a>>> {
        let entries = match self.source {
            Source::Packed(it) => pack::entries(it).ok_or_else(|| Fault::new("expected a map"))?,
            Source::Rest(entries) => return Ok(entries.to_vec()),
        };
        let mut seen = BTreeSet::new();
        let mut names = entries.iter().filter_map(|it| pack::text(it.0));
        match (self.form != Form::Stored).then(|| names.find(|it| !seen.insert(*it))).flatten() {
            Some(name) => Err(Fault::new(format!("duplicate field `{name}`"))),
            None => Ok(entries),
        }
    }

    fn items(self) -> Read<Vec<&'a [u8]>> {
        let items = if let Source::Packed(it) = self.source { pack::items(it) } else { None };
        items.ok_or_else(|| Fault::new("expected a list"))
    }
}

/// Where a field is stored.
#[derive(Clone, Copy)]
pub enum Key {
    /// In the next item of a tuple. The text is its index.
    Next(&'static str),
    /// Under one of these names, of which the first is written.
    Named(&'static [&'static str]),
    /// The same, but after a flattened field, which may have such a key too.
    NamedLast(&'static [&'static str]),
}

/// The stored fields that have not been read yet.
pub struct Fields<'a> {
    input: Input<'a>,
    /// For a tuple, in reverse order.
    entries: Vec<Entry<'a>>,
}

impl<'a> Fields<'a> {
    /// Reads a field. `default` gives the value of a missing one, and `is_skipped` says whether a
    /// value is left out when it is written.
    pub fn take<T>(
        &mut self,
        key: Key,
        read: fn(Input<'_>) -> Read<T>,
        default: fn() -> Option<T>,
        is_skipped: fn(&T) -> bool,
    ) -> Read<T> {
        let (name, bytes, input) = self.locate(key)?;
        let Some(bytes) = bytes else {
            return match default() {
                Some(value) => Ok(value),
                None => read(input).map_err(|_| Fault::missing(name)),
            };
        };
        match read(input) {
            Ok(value) => {
                self.note_field(bytes, is_skipped(&value));
                Ok(value)
            }
            Err(fault) => Err(fault.within(name)),
        }
    }

    /// Takes the name and the bytes of a field. The input of a missing one is null.
    fn locate(&mut self, key: Key) -> Read<(&'static str, Option<&'a [u8]>, Input<'a>)> {
        let (name, bytes) = match key {
            Key::Next(index) => (index, self.entries.pop().map(|it| it.1)),
            Key::Named(names) | Key::NamedLast(names) => {
                let is_last = matches!(key, Key::NamedLast(_));
                let mut all = names.iter().filter_map(|it| remove(&mut self.entries, it, is_last));
                let bytes = all.next();
                if self.input.form != Form::Stored && all.next().is_some() {
                    return Err(Fault::new(format!("duplicate field `{}`", names[0])));
                }
                (names[0], bytes)
            }
        };
        let mut input = self.input.part(Source::Packed(bytes.unwrap_or(NULL)))?;
        if bytes.is_none() && input.form != Form::Stored {
            input.form = Form::Missing;
        }
        Ok((name, bytes, input))
    }

    fn note_field(&self, bytes: &[u8], is_skipped: bool) {
        if matches!(self.input.source, Source::Rest(_)) {
            self.input.note(Note::taken(bytes));
        }
        if is_skipped {
            self.input.note(Note::kept(bytes));
        }
    }

    /// Reads a flattened field, after all named ones. What it reads, and the keys in what `encode`
    /// makes of it, are not offered to the next flattened field.
    pub fn flatten<T>(
        &mut self,
        read: fn(Input<'_>) -> Read<T>,
        encode: fn(&T) -> Option<Vec<u8>>,
    ) -> Read<T> {
        let (input, start) = (self.input, self.input.notes.borrow().len());
        let value = read(input.part(Source::Rest(&self.entries))?)?;
        let bytes = encode(&value).unwrap_or_default();
        let (mut own, is_taken) = (keys(&bytes), input.taken_since(start));
        for (key, _) in self.entries.extract_if(.., |it| is_taken(it)) {
            own.remove(key);
        }
        self.entries.retain(|(key, _)| !own.remove(*key));
        Ok(value)
    }

    /// Ends a type with `deny_unknown_fields`. What a stored value has left over is a loss instead,
    /// which a release may allow.
    pub fn close(self) -> Read<()> {
        match self.entries.first().filter(|_| self.input.form != Form::Stored) {
            Some((key, _)) => {
                Err(Fault::new(format!("unknown field `{}`", pack::text(key).unwrap_or(""))))
            }
            None => Ok(()),
        }
    }

    /// The value of a field that is never read.
    pub fn unread<T>(default: Option<T>) -> Read<T> {
        default.ok_or_else(|| Fault::new("a skipped field has no default"))
    }

    pub(crate) fn plain<T: Data>(&mut self, key: Key) -> Read<T> {
        self.take(key, T::read_stored_value, || None, |_| false)
    }
}

/// Without the check of the end, `1.5` would be the `u128` 1.
fn read_whole<'de, R: JsonSource<'de>, T>(
    mut reader: JsonReader<R>,
    parse: impl FnOnce(&mut JsonReader<R>) -> Result<T, JsonError>,
) -> Read<T> {
    let value = parse(&mut reader).map_err(Fault::of_json)?;
    reader.end().map(|()| value).map_err(|_| Fault::new("expected an integer"))
}

/// Takes the value of the first or the last entry with a name.
fn remove<'a>(entries: &mut Vec<Entry<'a>>, name: &str, is_last: bool) -> Option<&'a [u8]> {
    let has_name = |entry: &Entry<'_>| pack::text(entry.0) == Some(name);
    let mut all = entries.iter();
    let index = if is_last { all.rposition(has_name) } else { all.position(has_name) }?;
    Some(entries.remove(index).1)
}

/// The keys that a value has where it is flattened. A variant without fields is a key there.
fn keys(bytes: &[u8]) -> BTreeSet<&[u8]> {
    let entries = pack::entries(bytes).unwrap_or_default().into_iter();
    entries.map(|(key, _)| key).chain(pack::text(bytes).map(|_| bytes)).collect()
}

/// How many stored values a variant loses, and how many keys only one of both has.
fn distance(stored: &[u8], variant: &[u8], notes: &[Note]) -> (usize, usize) {
    let [old, new] = [stored, variant].map(keys);
    (Comparison::of(stored, variant, notes, &[]).count, old.symmetric_difference(&new).count())
}
