//! Parses property files in the syntax of Java's `Properties.load`, which Aeron's files use.
//!
//! A property is a line such as `name=value`. A colon or white space may stand in place of the
//! equals sign. A line that ends with a backslash continues on the next line.

/// Characters that are skipped at the beginning of a line and around the separator.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// One property of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Property {
    /// Number of the line on which the property begins, from 1.
    pub(super) line: usize,
    pub(super) name: String,
    /// The value. Trailing white space is kept.
    pub(super) value: String,
}

/// Why a file cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}: {cause}")]
pub(super) struct PropertyFileError {
    line: usize,
    cause: &'static str,
}

/// Parses the content of a file, in UTF-8, UTF-16 or ISO-8859-1.
pub(super) fn parse(bytes: &[u8]) -> Result<Vec<Property>, PropertyFileError> {
    let text = decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1..).zip(text.lines().map(|line| line.trim_start_matches(BLANKS)));
    let mut properties = Vec::new();
    while let Some((line, start)) = lines.next() {
        if start.is_empty() || start.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = start.to_string();
        while is_continued(&whole) {
            whole.pop();
            let Some((_, next)) = lines.next() else { break };
            whole.push_str(next);
        }
        let (name, value) = split(&whole);
        let cause = "expected four hexadecimal digits after \\u";
        let unescape = |text| unescape(text).ok_or(PropertyFileError { line, cause });
        properties.push(Property { line, name: unescape(name)?, value: unescape(value)? });
    }
    Ok(properties)
}

fn decode(bytes: &[u8]) -> Result<String, PropertyFileError> {
    // In UTF-16 without a byte order mark, the first character has a zero byte.
    if matches!(bytes, [0, _, ..] | [_, 0, ..]) {
        return Err(PropertyFileError { line: 1, cause: "the file is UTF-16: save it as UTF-8" });
    }
    // Each byte of ISO-8859-1 is the code point of its character.
    let latin = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    let other = || latin(bytes).trim_start_matches(&latin("\u{feff}".as_bytes())).to_string();
    Ok(runtime::text::decode(bytes).map_or_else(other, String::from))
}

/// Whether a line ends with a backslash that continues it on the next line. Two backslashes do not
/// continue the line, because they stand for one backslash in the text.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|&byte| byte == b'\\').count() % 2 == 1
}

/// Splits a line at its first separator that has no backslash before it.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|character: char| {
        let is_separator = BLANKS.contains(&character) || matches!(character, '=' | ':');
        let is_end = is_separator && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, value.trim_start_matches(BLANKS))
}

/// Replaces each escape sequence by its character. `None` if a `\u` lacks its digits.
fn unescape(text: &str) -> Option<String> {
    // Each `\u` escape is one UTF-16 code unit, and a character may need two such units.
    let mut units: Vec<u16> = Vec::new();
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        let unescaped = match character {
            '\\' => match rest.next() {
                Some('u') => {
                    let digits = rest.as_str().get(..4)?;
                    // `from_str_radix` alone would accept a plus sign.
                    let is_number = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
                    units.push(u16::from_str_radix(digits, 16).ok().filter(|_| is_number)?);
                    rest = rest.as_str()[4..].chars();
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\u{c}',
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        units.extend_from_slice(unescaped.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(bytes: &[u8]) -> Vec<(String, String)> {
        let properties = parse(bytes).unwrap();
        properties.into_iter().map(|property| (property.name, property.value)).collect()
    }

    fn value(bytes: &[u8]) -> String {
        let [(_, value)] = <[_; 1]>::try_from(pairs(bytes)).unwrap();
        value
    }

    #[test]
    fn an_equals_sign_a_colon_or_white_space_separates_name_and_value() {
        for line in ["port=80", "port = 80", "port:80", " port : 80", "port 80", "port\t80"] {
            assert_eq!(pairs(line.as_bytes()), [("port".to_string(), "80".to_string())], "{line}");
        }
        assert_eq!(
            value(b"channel=aeron:udp?endpoint=a:1|mtu=8k"),
            "aeron:udp?endpoint=a:1|mtu=8k"
        );
        assert_eq!(value(b"text==a = b"), "=a = b");
        assert_eq!(pairs(b"is\\ on\\:it"), [("is on:it".to_string(), String::new())]);
    }

    #[test]
    fn comments_and_empty_lines_are_skipped_with_every_line_ending() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["# a=1", "  ! b=2 \\", "", " \t", "c=3", "d=4"].join(end);
            let property = |line, name: &str, value: &str| Property {
                line,
                name: name.to_string(),
                value: value.to_string(),
            };
            let expected = [property(5, "c", "3"), property(6, "d", "4")];
            assert_eq!(parse(text.as_bytes()).unwrap(), expected);
        }
    }

    #[test]
    fn a_backslash_at_the_end_continues_a_line() {
        assert_eq!(value(b"hosts=a,\\\n    b,\\\r\n\tc"), "a,b,c");
        assert_eq!(pairs(b"path=x\\\\\nnext=1").len(), 2);
        assert_eq!(value(b"path=x\\\\"), "x\\");
        assert_eq!(value(b"last=1\\"), "1");
        assert_eq!(pairs(b"first=1\\\n\nsecond=2").len(), 2);
    }

    #[test]
    fn escape_sequences_are_replaced() {
        assert_eq!(value(b"text=a\\tb\\nc\\r\\f\\q\\="), "a\tb\nc\r\u{c}q=");
        assert_eq!(value(b"text=\\u00e4\\uD83D\\uDE00."), "\u{e4}\u{1f600}.");
        for wrong in ["a=1\nb=\\u12", "a=1\nb=\\u+123", "a=1\nb=\\u12x4"] {
            let error = parse(wrong.as_bytes()).unwrap_err().to_string();
            assert_eq!(error, "2: expected four hexadecimal digits after \\u");
        }
    }

    #[test]
    fn files_may_be_iso_8859_1_or_utf_8_with_an_optional_byte_order_mark() {
        for bytes in [&b"\xef\xbb\xbfname=\xc3\xa4"[..], b"name=\xc3\xa4", b"name=\xe4"] {
            assert_eq!(pairs(bytes), [("name".to_string(), "\u{e4}".to_string())]);
        }
        assert_eq!(pairs(b"\xff\xfen\0=\0"), [("n".to_string(), String::new())]);
        let error = parse(b"n\0=\0").unwrap_err().to_string();
        assert_eq!(error, "1: the file is UTF-16: save it as UTF-8");
    }
}
