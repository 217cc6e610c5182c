//! Tests the frames that a connection answers with.

use bytes::{Buf as _, Bytes};

use super::connection::{MOST_STREAMS, WINDOW};
use super::fields::Decoder;
use super::frame::*;
use super::{Connection, Event, Unsent, push_field};

/// A frame that was sent: its kind, flags, stream and payload.
type Sent = (u8, u8, u32, Vec<u8>);

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> =
        text.chars().filter_map(|digit| digit.to_digit(16)).map(|digit| digit as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<String, Violation> {
    decoder.decode(block)?;
    let text = String::from_utf8_lossy;
    Ok(decoder.fields.iter().map(|(name, value)| format!("{}={};", text(name), text(value))).collect())
}

fn connected() -> Connection<()> {
    let mut connection = Connection::new(4096);
    connection.out.take_all();
    connection
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Frame<'_> {
    Frame { kind, flags, stream, payload }
}

fn open(connection: &mut Connection<()>, stream: u32) {
    let opened = connection.receive(frame(HEADERS, END_HEADERS | END_STREAM, stream, &[0x83]));
    assert_eq!(opened, Ok(Some(Event::Opened { stream, is_last: true })));
}

fn sent(connection: &mut Connection<()>) -> Vec<Sent> {
    connection.send_waiting();
    let out = connection.out.take_all();
    let mut rest = &out[..];
    let frames = std::iter::from_fn(|| Frame::take(&mut rest).unwrap());
    frames.map(|frame| (frame.kind, frame.flags, frame.stream, frame.payload.to_vec())).collect()
}

/// Returns how many bytes of data a stream has in these frames, and whether it ends.
fn data_of(frames: &[Sent], stream: u32) -> (usize, bool) {
    let own = || frames.iter().filter(|sent| sent.2 == stream);
    let bytes = own().filter(|sent| sent.0 == DATA).map(|sent| sent.3.len()).sum();
    (bytes, own().any(|sent| sent.0 == HEADERS && sent.1 & END_STREAM != 0))
}

#[test]
fn the_requests_of_rfc_7541_are_decoded() {
    let mut decoder = Decoder::new(4096);
    let start = ":method=GET;:scheme=http;:path=/;:authority=www.example.com;";
    for (block, fields) in [
        ("8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff", start.to_owned()),
        ("8286 84be 5886 a8eb 1064 9cbf", format!("{start}cache-control=no-cache;")),
        (
            "8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf",
            ":method=GET;:scheme=https;:path=/index.html;:authority=www.example.com;custom-key=custom-value;"
                .to_owned(),
        ),
    ] {
        assert_eq!(decoded(&mut decoder, &hex(block)), Ok(fields));
    }
    // The table shrinks to 54 bytes, which its newest entry fills.
    assert_eq!(decoded(&mut decoder, &hex("3f17 be")).unwrap(), "custom-key=custom-value;");
    assert!(decoder.decode(&hex("bf")).is_err());
}

#[test]
fn invalid_headers_are_refused() {
    // No such index, too large a table, a cut string, a huge number, padding with zeros, too long padding,
    // EOS.
    for block in ["80", "be", "3fe21f", "0105 61", "ff ffffffffff01", "0181 18", "0182 1fff", "0184 ffffffff"]
    {
        assert_eq!(Decoder::new(4096).decode(&hex(block)).unwrap_err().0, Reason::Compression, "{block}");
    }
    // Each byte stands for a long entry of the table.
    let mut block = Vec::new();
    push_field(&mut block, "a", &[b'x'; 1000]);
    block[0] = 0x40;
    assert_eq!(decoded(&mut Decoder::new(4096), &block).unwrap().len(), 1003);
    block.extend([0xbe; 4]);
    assert_eq!(Decoder::new(4096).decode(&block).unwrap_err().0, Reason::EnhanceYourCalm);
}

#[test]
fn headers_may_have_padding_a_priority_and_several_frames() {
    let mut connection = connected();
    let first = frame(HEADERS, PADDED | PRIORITY, 1, b"\x02\0\0\0\0\x10\x04\x02\0\0");
    assert_eq!(connection.receive(first), Ok(None));
    let opened = connection.receive(frame(CONTINUATION, END_HEADERS, 1, b"/a"));
    assert_eq!(opened, Ok(Some(Event::Opened { stream: 1, is_last: false })));
    assert!(connection.fields().iter().eq([(&b":path"[..], &b"/a"[..])]));
    let data = connection.receive(frame(DATA, PADDED | END_STREAM, 1, b"\x01ab\0"));
    assert_eq!(data, Ok(Some(Event::Data { stream: 1, data: b"ab", is_last: true })));
}

#[test]
fn a_client_that_breaks_a_rule_loses_its_connection() {
    let unfinished = frame(HEADERS, 0, 3, &[0; 3000]);
    for (frames, reason) in [
        (&[frame(HEADERS, END_HEADERS, 2, &[])][..], Reason::Protocol),
        (&[frame(DATA, 0, 3, &[])], Reason::Protocol),
        (&[frame(CONTINUATION, END_HEADERS, 1, &[])], Reason::Protocol),
        (&[unfinished, frame(PING, 0, 0, &[0; 8])], Reason::Protocol),
        (&[unfinished, frame(CONTINUATION, 0, 3, &[0; 3000])], Reason::EnhanceYourCalm),
        (&[frame(DATA, PADDED, 1, &[9])], Reason::Protocol),
        (&[frame(PING, 0, 0, &[0])], Reason::FrameSize),
        (&[frame(SETTINGS, 0, 0, &[0])], Reason::FrameSize),
        (&[frame(SETTINGS, 0, 0, &[0, 4, 128, 0, 0, 0])], Reason::FlowControl),
        (&[frame(WINDOW_UPDATE, 0, 1, &[127, 255, 255, 255])], Reason::FlowControl),
    ] {
        let mut connection = connected();
        open(&mut connection, 1);
        let done = frames.iter().try_for_each(|frame| connection.receive(*frame).map(drop));
        assert_eq!(done.unwrap_err().0, reason, "{frames:?}");
    }
    assert_eq!(Frame::take(&mut &[0, 64, 1, 0, 0, 0, 0, 0, 1][..]).unwrap_err().0, Reason::FrameSize);
}

#[test]
fn data_waits_for_both_windows_and_holds_no_other_stream_up() {
    let mut connection = connected();
    connection.receive(frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 10])).unwrap();
    (1..=5).step_by(2).for_each(|stream| open(&mut connection, stream));
    connection.send(1, b"head", vec![0; 100_000].into(), Some("end".into()));
    connection.send(3, b"head", b"short".to_vec().into(), Some("end".into()));
    connection.send(5, b"head", vec![0; 11].into(), None);
    let frames = sent(&mut connection);
    assert_eq!([1, 3, 5].map(|stream| data_of(&frames, stream)), [(10, false), (5, true), (10, false)]);
    assert_eq!((frames[0].0, frames[0].1, connection.drained.len()), (SETTINGS, ACK, 0));
    connection.receive(frame(SETTINGS, 0, 0, &[0, 4, 0, 16, 0, 0])).unwrap();
    let frames = sent(&mut connection);
    assert_eq!([1, 5].map(|stream| data_of(&frames, stream)), [(65_535 - 26, false), (1, false)]);
    assert_eq!(connection.drained, [5]);
    connection.receive(frame(WINDOW_UPDATE, 0, 0, &[0, 16, 0, 0])).unwrap();
    assert_eq!(data_of(&sent(&mut connection), 1), (100_000 - 65_535 + 16, true));
    assert!(connection.streams().map(|(stream, ())| stream).eq([5]));
}

#[test]
fn bytes_keep_their_order_however_they_are_moved_and_written() {
    let all: Bytes = (0..20_000_u32).map(|n| (n % 251) as u8).collect();
    for (moved, written) in [(1, 1), (700, 9), (1500, 1499), (3000, 5000), (20_000, 0), (20_000, 4000)] {
        let mut from = Unsent::default();
        let mut rest = all.clone();
        for length in [3000, 2000, 5, 0, 1023, 1024, 40, 12_900, 8] {
            from.share(rest.split_to(length));
        }
        let mut out = Unsent::default();
        let mut got: Vec<u8> = Vec::new();
        while from.has_remaining() {
            from.move_to(&mut out, moved);
            let before = got.len();
            got.extend(out.slices(2).iter().flat_map(|slice| slice.iter()).take(written));
            out.advance(got.len() - before);
        }
        got.extend(out.take_all());
        assert_eq!((got, from.held(), out.held()), (all.to_vec(), 0, 0), "{moved} and {written} at a time");
    }
}

#[test]
fn shared_data_is_not_copied_but_fills_the_connection() {
    let mut connection = connected();
    connection.receive(frame(SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0])).unwrap();
    connection.receive(frame(WINDOW_UPDATE, 0, 0, &[1, 0, 0, 0])).unwrap();
    open(&mut connection, 1);
    let events = Bytes::from(vec![7; 1 << 20]);
    let mut data = Unsent::default();
    data.share(events.clone());
    connection.send(1, b"head", data, None);
    connection.send_waiting();
    assert_eq!(connection.out.slices(2)[1].as_ptr_range(), events[..LONGEST].as_ptr_range());
    assert!(connection.is_full() && connection.out.remaining() < events.len() / 2);
    while connection.out.has_remaining() {
        connection.out.advance(connection.out.remaining());
        connection.send_waiting();
    }
    assert!(connection.drained == [1] && events.is_unique());
}

#[test]
fn a_client_gets_its_windows_back() {
    let mut connection = connected();
    connection.receive(frame(HEADERS, END_HEADERS, 1, &[])).unwrap();
    for _ in 0..WINDOW as usize / LONGEST {
        connection.receive(frame(DATA, 0, 1, &[0; LONGEST])).unwrap();
    }
    let half = |stream| (WINDOW_UPDATE, 0, stream, (WINDOW / 2).to_be_bytes().to_vec());
    assert_eq!(sent(&mut connection), [half(0), half(1), half(0), half(1)]);
    // The answer comes before the end of the request.
    connection.send(1, b"head", Unsent::default(), Some("end".into()));
    let only = (HEADERS, END_HEADERS | END_STREAM, 1, b"\x20headend".to_vec());
    assert_eq!(sent(&mut connection), [only, (RST_STREAM, 0, 1, vec![0; 4])]);
}

#[test]
fn streams_beyond_the_limit_or_after_goaway_are_not_served() {
    let mut connection = connected();
    let beyond = 2 * MOST_STREAMS as u32 + 1;
    (1..beyond).step_by(2).for_each(|stream| open(&mut connection, stream));
    assert_eq!(connection.receive(frame(HEADERS, END_HEADERS, beyond, &[])), Ok(None));
    assert_eq!(sent(&mut connection), [(RST_STREAM, 0, beyond, vec![0, 0, 0, 7])]);
    connection.receive(frame(RST_STREAM, 0, 1, &[0, 0, 0, 8])).unwrap();
    open(&mut connection, beyond + 2);
    connection.receive(frame(RST_STREAM, 0, 3, &[0, 0, 0, 8])).unwrap();
    connection.go_away(Reason::NoError, "");
    assert_eq!(connection.receive(frame(HEADERS, END_HEADERS, beyond + 4, &[])), Ok(None));
    assert_eq!(connection.receive(frame(DATA, 0, beyond + 4, b"late")), Ok(None));
    assert_eq!(sent(&mut connection), [(GOAWAY, 0, 0, [(beyond + 2).to_be_bytes(), [0; 4]].concat())]);
}
