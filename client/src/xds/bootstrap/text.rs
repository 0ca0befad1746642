//! Parses a hand-edited bootstrap leniently: it accepts the Unicode encodings that Windows editors use, any letter case
//! in field names, and stray spaces.

use std::io;

use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Value as Json};

/// The fields that this library reads.
const FIELDS: [&str; 22] = [
    "authorities",
    "ca_certificate_file",
    "call_creds",
    "certificate_file",
    "channel_creds",
    "client_default_listener_resource_name_template",
    "client_listener_resource_name_template",
    "cluster",
    "config",
    "id",
    "jwt_token_file",
    "locality",
    "metadata",
    "node",
    "private_key_file",
    "region",
    "server_features",
    "server_uri",
    "sub_zone",
    "type",
    "xds_servers",
    "zone",
];

/// Decodes the contents of a text file in UTF-8 or UTF-16, without its byte-order mark.
///
/// # Errors
/// Fails for any other encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
        text.ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(u16::from_be_bytes),
        _ => str::from_utf8(bytes).ok().map(str::to_owned),
    };
    let unknown = || io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8 or UTF-16 (save it as UTF-8)");
    text.map(|text| text.trim_start_matches('\u{feff}').to_owned()).ok_or_else(unknown)
}

pub(super) fn deserialize<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    let text = text.trim_start_matches('\u{feff}').trim_end();
    let written: Json = serde_json::from_str(text).map_err(|error| with_hint(error, text))?;
    let mut normal = written.clone();
    normalize(&mut normal);
    // Parse the original text if possible, because only then do errors have a line and column.
    if normal == written { serde_json::from_str(text) } else { serde_json::from_value(normal) }
}

fn with_hint(error: Error, text: &str) -> Error {
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    let hint = match line[line.floor_char_boundary(error.column().saturating_sub(1))..].chars().next() {
        _ if text.is_empty() => "it is empty, and `portolan bootstrap grpc` prints one",
        _ if error.is_eof() => return error,
        _ if error.to_string().starts_with("invalid escape") => "write each backslash in a path twice",
        Some('`') => "remove the Markdown code fence",
        Some('/' | '#') => "remove the comment, which JSON does not allow",
        Some('\'' | '“' | '”' | '‘' | '’') => "use straight double quotes",
        Some(space) if space.is_whitespace() && !space.is_ascii() => "replace the non-breaking space with a plain one",
        _ => return error,
    };
    Error::custom(format!("{error}; {hint}"))
}

/// Gives known fields their standard names, and trims strings. Metadata and the names of authorities stay as written.
fn normalize(json: &mut Json) {
    match json {
        Json::String(text) => *text = text.trim().to_owned(),
        Json::Array(items) => items.iter_mut().for_each(normalize),
        Json::Object(fields) => {
            let letters = |name: &str| name.trim().replace(['_', '-', ' '], "").to_ascii_lowercase();
            for written in fields.keys().cloned().collect::<Vec<_>>() {
                if let Some(name) = FIELDS.into_iter().find(|name| letters(name) == letters(&written))
                    && !fields.contains_key(name)
                    && let Some(value) = fields.remove(&written)
                {
                    fields.insert(name.to_owned(), value);
                }
            }
            for (name, value) in fields {
                match (name.as_str(), value) {
                    ("metadata", _) => {}
                    ("authorities", Json::Object(authorities)) => authorities.values_mut().for_each(normalize),
                    ("type", Json::String(kind)) => *kind = kind.trim().to_ascii_lowercase(),
                    (_, value) => normalize(value),
                }
            }
        }
        Json::Null | Json::Bool(_) | Json::Number(_) => {}
    }
}
