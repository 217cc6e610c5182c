//! Parses and checks the bodies and headers of writes.

use std::borrow::Cow;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderName, IF_MATCH, IF_NONE_MATCH,
    TRANSFER_ENCODING,
};
use raft_client::FailureReason;
use raft_common::api::protocol::{IDEMPOTENCY_ANSWERED_BELOW, IDEMPOTENCY_KEY, IDEMPOTENCY_SEQUENCE};
use raft_common::api::value::{self, InvalidJson};
use raft_core::kv::{Comparison, Condition, Keys, Operand};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::body::RequestBody;
use super::json::{any_value, parse};
use super::problem::{Code, Problem};
use crate::node::{ClientId, Key, Sequence, SessionStep, Value};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetBody<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
    #[serde(borrow)]
    value: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteBody<'a> {
    #[serde(borrow)]
    key: Cow<'a, str>,
}

/// Opens a session.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SessionRequest<'a> {
    /// A name that no other client uses: 1 to 128 printable ASCII characters.
    #[schema(min_length = 1, max_length = 128, pattern = "^[ -~]+$")]
    #[serde(borrow)]
    client: Cow<'a, str>,
}

/// Checks a key.
///
/// # Errors
/// 400 if it is empty, 413 if it is too long.
pub(crate) fn key(text: &str) -> Result<Key, Problem> {
    Key::new(text).map_err(|_| {
        if text.is_empty() {
            Problem::bad_request("the key is empty: it needs at least 1 byte")
        } else {
            Problem::too_large("the key", text.len(), Key::MAX_LEN)
        }
    })
}

/// Reads the body of `POST /api/set`.
pub(crate) fn parse_set(body: &Bytes, max_value: usize) -> Result<(Key, Value), Problem> {
    let set: SetBody<'_> = parse(body)?;
    Ok((key(&set.key)?, value_in(body, set.value, max_value)?))
}

/// Reads the body of `POST /api/delete`.
pub(crate) fn parse_delete(body: &Bytes) -> Result<Key, Problem> {
    key(&parse::<DeleteBody<'_>>(body)?.key)
}

/// Reads the body of `POST /api/session`.
pub(crate) fn parse_session(body: &Bytes) -> Result<ClientId, Problem> {
    let client = parse::<SessionRequest<'_>>(body)?.client;
    ClientId::new(client.as_bytes())
        .map_err(|_| Problem::bad_request("field `client` must be 1 to 128 printable ASCII characters"))
}

/// Reads the body of `PUT /api/raw/{key}`.
pub(crate) fn parse_raw(body: Bytes, media: MediaType, max_value: usize) -> Result<Value, Problem> {
    let value = match media {
        MediaType::OctetStream => Value::Bytes(body),
        MediaType::Json => {
            let text = any_value(&body)?;
            value::check_readable(text.get().as_bytes()).map_err(|error| unreadable(&error))?;
            Value::Json(body.slice_ref(text.get().as_bytes()))
        }
    };
    within(value, max_value)
}

/// Checks the field `value`, whose text is a part of `body`.
///
/// # Errors
/// 413 if it has more than `max_value` bytes, 400 if common JSON parsers could not read it.
pub(crate) fn value_in(body: &Bytes, text: &RawValue, max_value: usize) -> Result<Value, Problem> {
    within(value::part_of(body, text).map_err(|error| unreadable(&error))?, max_value)
}

fn unreadable(error: &InvalidJson) -> Problem {
    Problem::bad_request(format!("field `value` {error}"))
}

/// Refuses a value that is too large.
fn within(value: Value, limit: usize) -> Result<Value, Problem> {
    if value.len() > limit {
        return Err(Problem::too_large("the value", value.len(), limit));
    }
    Ok(value)
}

/// Whether a write has conditions in its headers.
pub(crate) fn has_conditions(headers: &HeaderMap) -> bool {
    headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH)
}

/// Reads `If-Match` and `If-None-Match` as conditions on the keys of a write.
///
/// # Errors
/// 400 if a tag is not the revision of a key in quotes, as reads return it.
pub(crate) fn conditions(headers: &HeaderMap, keys: &Keys) -> Result<Vec<Condition>, Problem> {
    let mut conditions = Vec::new();
    for (name, if_same, if_any) in [
        (IF_MATCH, Comparison::Equal, Comparison::Greater),
        (IF_NONE_MATCH, Comparison::Not, Comparison::Equal),
    ] {
        let Some(value) = single(headers, &name)? else { continue };
        let text = String::from_utf8_lossy(value.trim_ascii());
        let (is, operand) = if text == "*" {
            // A key exists if it was set at least once.
            (if_any, Operand::Version(0))
        } else {
            let revision = revision_in(text.as_bytes());
            let detail =
                || format!("the header {name} is {text}: it must be * or one revision such as \"17\"");
            (if_same, Operand::Revision(revision.ok_or_else(|| Problem::bad_request(detail()))?))
        };
        conditions.push(Condition { keys: keys.clone(), is, operand });
    }
    Ok(conditions)
}

/// Whether a client has what it reads already, according to `If-None-Match`.
pub(crate) fn is_known(headers: &HeaderMap, revision: u64) -> bool {
    let given = headers.get_all(IF_NONE_MATCH).iter().flat_map(|tags| tags.as_bytes().split(|b| *b == b','));
    given.map(<[u8]>::trim_ascii).any(|known| known == b"*" || revision_in(known) == Some(revision))
}

/// Returns the revision in an entity tag.
///
/// Proxies that compress a response change its tag, and do not always change it back: nginx makes `W/"17"` of
/// `"17"`, and Apache and Caddy make `"17-gzip"`. The revision still says which value is meant.
fn revision_in(tag: &[u8]) -> Option<u64> {
    let tag = tag.strip_prefix(b"W/").unwrap_or(tag);
    let text = std::str::from_utf8(tag.strip_prefix(b"\"")?.strip_suffix(b"\"")?).ok()?;
    let (digits, coding) = text.split_once('-').unwrap_or((text, "gzip"));
    let is_sound = digits.bytes().all(|byte| byte.is_ascii_digit())
        && !coding.is_empty()
        && coding.bytes().all(|byte| byte.is_ascii_lowercase());
    digits.parse().ok().filter(|_| is_sound)
}

/// The media types of request bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MediaType {
    Json,
    OctetStream,
}

impl MediaType {
    /// Returns the name for headers.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            MediaType::Json => "application/json",
            MediaType::OctetStream => "application/octet-stream",
        }
    }
}

/// Returns the media type of a body. It must be one of those in `accepted`.
///
/// A missing header is an error too: web pages can send such requests to any host, while browsers ask the
/// server before they send one of these two types.
///
/// # Errors
/// 415, naming the accepted types, or if the body is compressed. 400 if it is a part of something.
pub(crate) fn media(
    headers: &HeaderMap,
    accepted: impl Iterator<Item = &'static str> + Clone,
) -> Result<MediaType, Problem> {
    plain_body(headers)?;
    let given = headers.get(CONTENT_TYPE).map_or(Ok(""), |value| value.to_str()).unwrap_or("?");
    let mut parts = given.split(';').map(str::trim);
    let kind = parts.next().unwrap_or_default();
    let known = [MediaType::Json, MediaType::OctetStream];
    let media = known.into_iter().find(|media| kind.eq_ignore_ascii_case(media.name()));
    let utf8 = parts.all(|part| match part.split_once('=') {
        Some((name, value)) if name.trim().eq_ignore_ascii_case("charset") => {
            let charset = value.trim().trim_matches(['"', '\'']);
            // All ASCII is UTF-8, too.
            ["utf-8", "utf8", "us-ascii"].into_iter().any(|known| charset.eq_ignore_ascii_case(known))
        }
        _ => true,
    });
    match media {
        Some(media) if utf8 && accepted.clone().any(|name| name == media.name()) => Ok(media),
        _ => Err(refuse_media(given, &accepted.collect::<Vec<_>>())),
    }
}

fn refuse_media(given: &str, accepted: &[&str]) -> Problem {
    let given = if given.is_empty() { "missing".to_owned() } else { format!("{given:?}") };
    let wanted = accepted.join(" or ");
    let detail = format!("the Content-Type is {given}: send {wanted} (UTF-8, with a Content-Type header)");
    Problem::new(Code::UnsupportedMediaType, detail)
}

/// Refuses a body that is compressed, or only a part of something. For a raw value, any bytes would be valid.
///
/// # Errors
/// 415 for an encoding (RFC 9110 §15.5.16), 400 with a `Content-Range` (§14.5).
fn plain_body(headers: &HeaderMap) -> Result<(), Problem> {
    for (name, plain) in [(CONTENT_ENCODING, "identity"), (TRANSFER_ENCODING, "chunked")] {
        for value in headers.get_all(&name) {
            let mut codings = value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
            if codings.any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(plain.as_bytes())) {
                let detail = format!("the body has the {name} {value:?}: send it without compression");
                return Err(Problem {
                    reason: Some(FailureReason::Encoded),
                    ..Problem::new(Code::UnsupportedMediaType, detail)
                });
            }
        }
    }
    if headers.contains_key(CONTENT_RANGE) {
        return Err(Problem::bad_request(
            "the request has a part of a body: send all of it, without Content-Range",
        ));
    }
    Ok(())
}

/// Refuses a raw value without a body.
///
/// # Errors
/// 411 without a length.
pub(crate) fn has_value(headers: &HeaderMap, body: &RequestBody) -> Result<(), Problem> {
    // Clients of version 0.1 send empty values without a length. They can be recognized by the sequence
    // number.
    let known = [CONTENT_LENGTH, TRANSFER_ENCODING, IDEMPOTENCY_SEQUENCE];
    if body.is_http2() || known.iter().any(|header| headers.contains_key(header)) {
        return Ok(());
    }
    let detail = "there is no body: send the value, or Content-Length: 0 for an empty one";
    Err(Problem::new(Code::LengthRequired, detail))
}

/// Reads the headers that prevent a retried write from being applied twice.
///
/// # Errors
/// 400, naming the header.
pub(crate) fn session_step(headers: &HeaderMap) -> Result<Option<SessionStep>, Problem> {
    // Most requests have none of them. Looking each one up would take longer.
    if !headers.keys().any(|name| name.as_str().starts_with("idempotency-")) {
        return Ok(None);
    }
    let sequence = number(headers, &IDEMPOTENCY_SEQUENCE)?;
    let answered_below = number(headers, &IDEMPOTENCY_ANSWERED_BELOW)?;
    let Some(client) = single(headers, &IDEMPOTENCY_KEY)? else {
        return match (sequence, answered_below) {
            (None, None) => Ok(None),
            _ => Err(Problem::bad_request(
                "Idempotency-Sequence needs an Idempotency-Key that names the session",
            )),
        };
    };
    let client = ClientId::new(client)
        .map_err(|_| Problem::bad_request("Idempotency-Key must be 1 to 128 printable ASCII characters"))?;
    let sequence = match (sequence, answered_below) {
        (None, None) => Sequence::Only,
        (None, Some(_)) => {
            return Err(Problem::bad_request("Idempotency-Answered-Below needs an Idempotency-Sequence"));
        }
        (Some(0), _) => return Err(Problem::bad_request("Idempotency-Sequence counts from 1")),
        (Some(number), below) if below.unwrap_or(0) <= number => {
            Sequence::Number { number, answered_below: below.unwrap_or(0) }
        }
        (Some(_), _) => {
            return Err(Problem::bad_request(
                "Idempotency-Answered-Below is above Idempotency-Sequence: \
                 that would report this write as answered",
            ));
        }
    };
    Ok(Some(SessionStep { client, sequence }))
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a [u8]>, Problem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => Ok(Some(value.as_bytes())),
        (Some(_), Some(_)) => {
            Err(Problem::bad_request(format!("the request has the header {name} more than once")))
        }
    }
}

fn number(headers: &HeaderMap, name: &HeaderName) -> Result<Option<u64>, Problem> {
    let Some(value) = single(headers, name)? else { return Ok(None) };
    let digits = std::str::from_utf8(value).ok().filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    let invalid = || Problem::bad_request(format!("the header {name} must be a whole number below 2^64"));
    digits.and_then(|text| text.parse().ok()).map(Some).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn set(body: &str) -> Result<(Key, Value), Problem> {
        parse_set(&Bytes::copy_from_slice(body.as_bytes()), 64)
    }

    #[test]
    fn a_set_is_a_key_and_any_json_value() {
        for (body, key, value) in [
            (r#"{"key":"a","value":"1.0"}"#, "a", "\"1.0\""),
            (r#" { "value" : [1, 2 ] , "key" : "a\u00e9\n" } "#, "aé\n", "[1, 2 ]"),
            (r#"{"key":"a/b","value":null}"#, "a/b", "null"),
            (r#"{"key":"a","value":{"key":1,"key":2}}"#, "a", r#"{"key":1,"key":2}"#),
        ] {
            let (k, v) = set(body).unwrap();
            assert_eq!(k.as_str(), key);
            assert_eq!(v, Value::Json(Bytes::copy_from_slice(value.as_bytes())));
        }
    }

    #[test]
    fn a_bad_set_is_refused_and_the_field_named() {
        let long_key = format!(r#"{{"key":"{}","value":1}}"#, "k".repeat(4097));
        let long_value = format!(r#"{{"key":"k","value":"{}"}}"#, "v".repeat(64));
        for (body, code, part) in [
            ("", Code::BadRequest, "empty"),
            ("  \n", Code::BadRequest, "empty"),
            ("[\"k\",1]", Code::BadRequest, "JSON object"),
            ("null", Code::BadRequest, "JSON object"),
            ("{", Code::BadRequest, "EOF"),
            (r#"{"key":"a","value":1"#, Code::BadRequest, "EOF"),
            (r#"{"key":"a"}"#, Code::BadRequest, "missing field `value`"),
            (r#"{"value":1}"#, Code::BadRequest, "missing field `key`"),
            (r#"{"key":"a","value":1,"ttl":2}"#, Code::BadRequest, "unknown field `ttl`"),
            (r#"{"key":"a","value":1,"value":2}"#, Code::BadRequest, "duplicate field `value`"),
            (r#"{"key":"a","key":"b","value":2}"#, Code::BadRequest, "duplicate field `key`"),
            (r#"{"key":7,"value":1}"#, Code::BadRequest, "field `key`: invalid type: integer `7`"),
            (r#"{"key":null,"value":1}"#, Code::BadRequest, "field `key`: invalid type: null"),
            (r#"{"key":"","value":1}"#, Code::BadRequest, "key is empty"),
            (r#"{"key":"\ud800","value":1}"#, Code::BadRequest, "field `key`"),
            (r#"{"key":"a","value":}"#, Code::BadRequest, "field `value`"),
            (r#"{"key":"a","value":01}"#, Code::BadRequest, "line 1 column"),
            (r#"{"key":"a","value":NaN}"#, Code::BadRequest, "field `value`"),
            (r#"{"key":"a","value":1} x"#, Code::BadRequest, "trailing characters"),
            (&long_key, Code::TooLarge, "the key has 4097 bytes"),
            (&long_value, Code::TooLarge, "the value has 66 bytes: at most 64"),
        ] {
            let problem = set(body).unwrap_err();
            assert_eq!(problem.code, code, "{body}");
            assert!(problem.detail.contains(part), "{body}: {:?}", problem.detail);
        }
        let not_utf8 = Bytes::from_static(b"{\"key\":\"a\",\"value\":\"\xff\"}");
        let refusals = [
            parse_set(&not_utf8, 64).map(drop).unwrap_err(),
            parse_raw(not_utf8, MediaType::Json, 64).map(drop).unwrap_err(),
        ];
        for refusal in refusals {
            assert_eq!(refusal.code, Code::BadRequest);
            assert!(refusal.detail.starts_with("the body is not UTF-8"), "{}", refusal.detail);
        }
        let deep = format!(r#"{{"key":"k","value":{}{}}}"#, "[".repeat(300), "]".repeat(300));
        assert!(parse_set(&deep.into(), 1000).unwrap_err().detail.contains("nested"));
        assert!(set(r#"{"key":"k","value":"\ud800"}"#).unwrap_err().detail.contains("surrogate"));
    }

    #[test]
    fn raw_bodies_keep_the_type_they_are_sent_with() {
        let json = parse_raw(Bytes::from_static(b" {\"$base64\":\"AP8\"} "), MediaType::Json, 64).unwrap();
        assert_eq!(json, Value::Json(Bytes::from_static(b"{\"$base64\":\"AP8\"}")));
        let data = parse_raw(Bytes::from_static(b"{"), MediaType::OctetStream, 64).unwrap();
        assert_eq!(data, Value::Bytes(Bytes::from_static(b"{")));
        for bad in ["", "{", "1 2", r#"{"$base64":"AP8="}"#] {
            let body = Bytes::copy_from_slice(bad.as_bytes());
            assert_eq!(parse_raw(body, MediaType::Json, 64).unwrap_err().code, Code::BadRequest, "{bad:?}");
        }
        assert_eq!(
            parse_raw(vec![0; 65].into(), MediaType::OctetStream, 64).unwrap_err().code,
            Code::TooLarge
        );
    }

    #[test]
    fn content_types() {
        let check = |given: Option<&'static str>, accepted: &[MediaType]| {
            let mut headers = HeaderMap::new();
            if let Some(given) = given {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static(given));
            }
            media(&headers, accepted.iter().map(|media| media.name()))
        };
        for good in [
            "application/json",
            "Application/JSON",
            "application/json; charset=UTF-8",
            "application/json;charset=\"utf-8\"",
            "application/json; charset=utf8",
            "application/json; charset=US-ASCII",
        ] {
            assert_eq!(check(Some(good), &[MediaType::Json]), Ok(MediaType::Json), "{good}");
        }
        for bad in [
            None,
            Some("text/plain"),
            Some("application/jsonp"),
            Some("application/octet-stream"),
            Some("application/json; charset=utf-16"),
        ] {
            let problem = check(bad, &[MediaType::Json]).unwrap_err();
            assert_eq!(problem.code, Code::UnsupportedMediaType, "{bad:?}");
            assert!(problem.detail.contains("application/json"));
        }
        let both = [MediaType::Json, MediaType::OctetStream];
        assert_eq!(check(Some("application/octet-stream"), &both), Ok(MediaType::OctetStream));
    }

    #[test]
    fn a_body_is_whole_and_not_compressed() {
        let check = |name: HeaderName, value| {
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
            plain_body(&headers).map_err(|problem| problem.status())
        };
        for (name, value) in
            [(CONTENT_ENCODING, "Identity"), (CONTENT_ENCODING, ""), (TRANSFER_ENCODING, "chunked")]
        {
            assert_eq!(check(name, value), Ok(()), "{value}");
        }
        for (name, value) in [
            (CONTENT_ENCODING, "gzip"),
            (CONTENT_ENCODING, "identity, br"),
            (TRANSFER_ENCODING, "gzip, chunked"),
        ] {
            assert_eq!(check(name, value), Err(415), "{value}");
        }
        assert_eq!(check(CONTENT_RANGE, "bytes 0-4/10"), Err(400));
    }

    #[test]
    fn a_value_is_required() {
        let check = |given: &[(HeaderName, &'static str)]| {
            let given = given.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value)));
            has_value(&given.collect(), &RequestBody::default()).map_err(|problem| problem.code)
        };
        for good in [
            &[(CONTENT_LENGTH, "0")][..],
            &[(TRANSFER_ENCODING, "chunked")],
            &[(IDEMPOTENCY_KEY, "a client of version 0.1"), (IDEMPOTENCY_SEQUENCE, "1")],
        ] {
            assert_eq!(check(good), Ok(()), "{good:?}");
        }
        assert_eq!(check(&[]), Err(Code::LengthRequired));
        assert_eq!(check(&[(IDEMPOTENCY_KEY, "k")]), Err(Code::LengthRequired));
    }

    #[test]
    fn conditions_in_headers() {
        let keys = Keys::One("k".into());
        let read = |given: &[(HeaderName, &'static str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in given {
                headers.append(name, HeaderValue::from_static(value));
            }
            let found = conditions(&headers, &keys).map_err(|problem| problem.code)?;
            Ok(found.into_iter().map(|condition| (condition.is, condition.operand)).collect::<Vec<_>>())
        };
        assert_eq!(read(&[]), Ok(vec![]));
        assert_eq!(read(&[(IF_MATCH, "\"17\"")]), Ok(vec![(Comparison::Equal, Operand::Revision(17))]));
        assert_eq!(read(&[(IF_NONE_MATCH, " * ")]), Ok(vec![(Comparison::Equal, Operand::Version(0))]));
        let both = [(IF_MATCH, "*"), (IF_NONE_MATCH, "\"5\"")];
        let expected =
            vec![(Comparison::Greater, Operand::Version(0)), (Comparison::Not, Operand::Revision(5))];
        assert_eq!(read(&both), Ok(expected));
        for changed in ["W/\"17\"", "\"17-gzip\"", "W/\"17-br\""] {
            let expected = vec![(Comparison::Equal, Operand::Revision(17))];
            assert_eq!(read(&[(IF_MATCH, changed)]), Ok(expected), "{changed}: by a proxy");
        }
        for bad in ["17", "\"17\", \"18\"", "\"17-\"", "\"17-gzip 18\"", "\"+17\"", "\"\"", ""] {
            assert_eq!(read(&[(IF_MATCH, bad)]), Err(Code::BadRequest), "{bad}");
        }
        assert_eq!(read(&[(IF_MATCH, "*"), (IF_MATCH, "\"17\"")]), Err(Code::BadRequest));
    }

    #[test]
    fn if_none_match_is_parsed_for_reads() {
        let knows = |given: &'static str| {
            let headers = [(IF_NONE_MATCH, HeaderValue::from_static(given))].into_iter().collect();
            is_known(&headers, 17)
        };
        for yes in ["\"17\"", "W/\"17\"", "\"17-gzip\"", "\"1\", \"17\"", "*"] {
            assert!(knows(yes), "{yes}");
        }
        assert!(!knows("\"18\"") && !knows("17") && !is_known(&HeaderMap::new(), 17));
    }

    #[test]
    fn idempotency_headers() {
        let step = |given: &[(&HeaderName, &'static str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in given {
                headers.append((*name).clone(), HeaderValue::from_static(value));
            }
            session_step(&headers)
        };
        let k = &IDEMPOTENCY_KEY;
        let s = &IDEMPOTENCY_SEQUENCE;
        let a = &IDEMPOTENCY_ANSWERED_BELOW;
        let client = ClientId::new(b"c 1").unwrap();
        assert_eq!(step(&[]), Ok(None));
        let only = SessionStep { client: client.clone(), sequence: Sequence::Only };
        assert_eq!(step(&[(k, "c 1")]), Ok(Some(only)));
        let numbered = Sequence::Number { number: 7, answered_below: 5 };
        assert_eq!(
            step(&[(k, "c 1"), (s, "7"), (a, "5")]),
            Ok(Some(SessionStep { client, sequence: numbered }))
        );
        for bad in [
            &[(s, "1")][..],
            &[(a, "1")],
            &[(k, "")],
            &[(k, "a"), (k, "b")],
            &[(k, "a"), (a, "1")],
            &[(k, "a"), (s, "0")],
            &[(k, "a"), (s, "-1")],
            &[(k, "a"), (s, "+1")],
            &[(k, "a"), (s, "18446744073709551616")],
            &[(k, "a"), (s, "1"), (a, "2")],
            &[(k, "a"), (s, "")],
        ] {
            assert_eq!(step(bad).unwrap_err().code, Code::BadRequest, "{bad:?}");
        }
    }

    #[test]
    fn sessions_and_deletes() {
        let body = |text: &'static str| Bytes::from_static(text.as_bytes());
        assert_eq!(parse_delete(&body(r#"{"key":"a"}"#)).unwrap().as_str(), "a");
        assert!(parse_delete(&body(r#"{"key":"a","value":1}"#)).unwrap_err().detail.contains("`value`"));
        assert_eq!(parse_session(&body(r#"{"client":"x"}"#)).unwrap().as_bytes(), b"x");
        assert!(parse_session(&body(r#"{"client":"é"}"#)).unwrap_err().detail.contains("`client`"));
    }
}
