use bytes::Bytes;

use super::*;
use crate::content_type;
use crate::tests::fixture;

const LOCATIONS: [&[u8]; 2] = [b"Secretville", b"52.52"];
const WIDE: Option<(u32, u32)> = Some((64, 48));
const TALL: Option<(u32, u32)> = Some((48, 64));

/// The type, the dimensions and the duration.
type Description = (&'static str, Option<(u32, u32)>, Option<u64>);

const WITH_LOCATION: [(&str, Description); 12] = [
    ("rotated.mp4", ("video/mp4", TALL, Some(1_500))),
    ("timed.mp4", ("video/mp4", WIDE, Some(1_500))),
    ("fragmented.mp4", ("video/mp4", WIDE, Some(1_500))),
    ("keys.mov", ("video/quicktime", WIDE, Some(1_500))),
    ("clip.3gp", ("video/3gpp", WIDE, Some(1_500))),
    ("voice.m4a", ("audio/mp4", None, Some(1_500))),
    ("clip.webm", ("video/webm", WIDE, Some(1_500))),
    ("live.webm", ("audio/webm", None, Some(1_521))),
    ("motion.heic", ("image/heif", WIDE, None)),
    ("photo.avif", ("image/avif", WIDE, None)),
    ("photo.tiff", ("image/tiff", TALL, None)),
    ("preview.dng", ("image/tiff", WIDE, None)),
];
/// The MP3 and AAC files include their encoder's padding.
const AUDIO: [(&str, Description); 5] = [
    ("voice.opus", ("audio/ogg", None, Some(1_500))),
    ("voice.wav", ("audio/x-wav", None, Some(1_500))),
    ("voice.flac", ("audio/x-flac", None, Some(1_500))),
    ("voice.mp3", ("audio/mpeg", None, Some(1_656))),
    ("voice.aac", ("audio/aac", None, Some(1_664))),
];
const TAGGED: [&str; 20] = [
    "tagged.mp3",
    "tagged.flac",
    "tagged.opus",
    "tagged.ogg",
    "tagged.wav",
    "tagged.aiff",
    "tagged.caf",
    "tagged.avi",
    "subtitles.mp4",
    "subtitles.mkv",
    "jpeg.heif",
    "skeleton.raf",
    "skeleton.rw2",
    "skeleton.cr3",
    "skeleton.x3f",
    "skeleton.nef",
    "layers.psd",
    "photo.jp2",
    "big.tiff",
    "frames.mov",
];

fn container(file: &[u8]) -> Container {
    Container::detect(file, content_type(file, "")).unwrap()
}

fn plan(container: Container, file: &[u8]) -> Option<Plan> {
    container.plan(file.len() as u64, &mut |range| {
        Some(Bytes::copy_from_slice(&file[range.start as usize..range.end as usize]))
    })
}

/// Uses tiny chunks, so that edits span several of them.
fn strip(file: &[u8]) -> (Vec<u8>, Description) {
    let (plan, mut out) = (plan(container(file), file).unwrap(), file.to_vec());
    assert!(!plan.keeps_location);
    out.chunks_mut(7).zip(0..).for_each(|(chunk, n)| plan.edits.apply(n * 7, chunk));
    (out, (plan.content_type.unwrap_or(content_type(file, "")), plan.size, plan.duration_ms))
}

fn find(file: &[u8], needle: &[u8]) -> Option<usize> {
    file.windows(needle.len()).position(|window| window == needle)
}

fn has_location(file: &[u8]) -> bool {
    LOCATIONS.iter().any(|location| find(file, location).is_some())
}

#[test]
fn every_phone_format_loses_its_location_and_keeps_its_description() {
    for (name, expected) in WITH_LOCATION {
        let file = fixture(name);
        let (stripped, description) = strip(&file);
        assert!(has_location(&file) && !has_location(&stripped), "{name}");
        assert_eq!([description, strip(&stripped).1], [expected; 2], "{name}");
    }
}

#[test]
fn audio_has_a_duration_and_keeps_its_sound() {
    let amr = [&b"#!AMR\n"[..], &[4; 13 * 75]].concat();
    let files = AUDIO.map(|(name, expected)| (fixture(name), expected));
    for (file, expected) in files.into_iter().chain([(amr, ("audio/amr", None, Some(1_500)))]) {
        let (stripped, description) = strip(&file);
        // The encoder's name is in a tag at the start.
        assert_eq!((&stripped[160..], description), (&file[160..], expected));
    }
}

#[test]
fn tags_subtitles_and_embedded_pictures_lose_their_location() {
    for name in TAGGED {
        let file = fixture(name);
        let stripped = strip(&file);
        assert!(has_location(&file) && !has_location(&stripped.0), "{name}");
        assert!(strip(&stripped.0) == stripped, "{name}");
    }
}

#[test]
fn only_metadata_samples_are_erased_from_the_media_data() {
    let file = fixture("timed.mp4");
    let (stripped, _) = strip(&file);
    let data = find(&file, b"mdat").unwrap()..find(&file, b"moov").unwrap();
    let erased: Vec<u8> = data.filter(|at| file[*at] != stripped[*at]).map(|at| file[at]).collect();
    assert_eq!(erased, b"\x0bSecretville\x0eIn Secretville");
}

fn is_rejected(file: &[u8]) -> bool {
    plan(container(file), file).unwrap().keeps_location
}

#[test]
fn a_block_is_found_across_two_windows() {
    let mut file = fixture("layers.psd");
    file.resize(embedded::WINDOW_BYTES as usize - 3, 0);
    file.extend(b"<rdf:RDF>Secretville</rdf:RDF>pixels");
    let (stripped, _) = strip(&file);
    assert!(!has_location(&stripped) && stripped.ends_with(b" pixels"));
}

#[test]
fn an_embedded_png_keeps_valid_checksums() {
    let (stripped, _) = strip(&[fixture("layers.psd"), fixture("palette.png")].concat());
    let at = find(&stripped, b"paDd").unwrap();
    let length = u32::from_be_bytes(*stripped[..at].last_chunk().unwrap()) as usize;
    let (chunk, rest) = stripped[at..].split_at(4 + length);
    assert!(!has_location(&stripped) && rest.starts_with(&crc32fast::hash(chunk).to_be_bytes()));
}

#[test]
fn a_video_is_rejected_only_if_a_position_would_remain() {
    assert!(is_rejected(&fixture("located.flv")) && is_rejected(&fixture("located.wmv")));
    for (data, expected) in [
        (&b"$GPRMC,120000,A,5231.2,N"[..], true),
        (b"<rdf:RDF>Secret\0\x01ville</rdf:RDF>", true),
        (b"\x20\x0c\x9a\x66MDPM\x02\x18\0\0\x03\x01\x01\xb2\0\x34\0\x01", true),
        (b"\x20\x0c\x9a\x66MDPM\x01\x18\xb2\xb2\xb2\xb2\xb2", false),
        (b"II*\0\x08\0\0\0\x01\0\xbc\x02 only pixels", false),
    ] {
        for name in ["keys.mov", "clip.m2t"] {
            let (mut file, _) = strip(&fixture(name));
            let at = find(&file, b"x264").unwrap();
            file[at..at + data.len()].copy_from_slice(data);
            assert_eq!(is_rejected(&file), expected, "{name}: {data:?}");
            assert!(expected || strip(&file).0 == file);
        }
    }
}

#[test]
fn a_transport_stream_is_rejected_for_private_data_or_a_position_across_packets() {
    let mut file = fixture("clip.m2t");
    assert!(is_rejected(&[&file[..], b"\x47\x43\0\x10", &[7; 184]].concat()));
    let packet = find(&file, b"x264").unwrap().next_multiple_of(188);
    file[packet - 4..packet].copy_from_slice(b"\x20\x0c\x9a\x66");
    file[packet + 4..packet + 10].copy_from_slice(b"MDPM\x01\xb2");
    assert!(is_rejected(&file));
}

#[test]
fn a_transport_stream_may_have_private_sound_and_subtitles() {
    for (payload, expected) in [
        (b"\x7f\xf0\xff\x2d", false),
        (b"\0\xab\x11\x40", false),
        (b"\x20\0\x0f\x10", false),
        (b"\x10\x02\x2c\xe7", false),
        (b"\x16\0\xac\x07", false),
        (b"\x16\0\0\0", true),
        (b"5231", true),
    ] {
        let header = b"\x47\x43\0\x10\0\0\x01\xbd\0\xb2\x80\0\0";
        let file = [&fixture("clip.m2t")[..], header, payload, &[7; 171]].concat();
        assert_eq!(is_rejected(&file), expected, "{payload:?}");
    }
}

#[test]
fn only_a_whole_tag_name_counts_as_a_location() {
    for (text, expected) in [
        ("lastkeyframelocation", false),
        ("Vocational training", false),
        ("Gratitude", false),
        ("GPS on location", false),
        ("location-eng", true),
        ("com.apple.quicktime.location.ISO6709", true),
        ("WM/GPSLatitude", true),
    ] {
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for encoded in [text.as_bytes().to_vec(), wide] {
            let file = [vec![0; 3], encoded, vec![0; 2]].concat();
            assert_eq!(
                plan(Container::OtherVideo, &file).unwrap().keeps_location,
                expected,
                "{text}"
            );
        }
    }
}

#[test]
fn a_heic_is_measured_after_its_rotation() {
    let mut file = fixture("motion.heic");
    let at = find(&file, b"pixi").unwrap();
    file[at..at + 5].copy_from_slice(b"irot\x03");
    assert_eq!(strip(&file).1, ("image/heif", TALL, None));
}

#[test]
fn a_trailer_or_a_truncation_does_not_preserve_a_location() {
    let file = fixture("keys.mov");
    for trailer in [&b"Secretville SEFT"[..], b"\0\0\0\x02Secretville", b"\0\0\0\0freeSecretville"]
    {
        let (stripped, _) = strip(&[&file, trailer].concat());
        assert!(find(&stripped, b"ville").is_none());
    }
    assert!(!has_location(&strip(&file[..find(&file, b"52.52").unwrap() + 5]).0));
}

#[test]
fn a_file_that_only_resembles_a_video_is_unchanged() {
    let file = b"Its name is mdat\0 and more data";
    assert_eq!(strip(file).0, file);
}

#[test]
fn text_and_other_data_are_not_searched() {
    let lines = format!("{:187}\n", "Geolocation.parse('$GPRMC,');").repeat(9);
    for file in [lines, "FOVb $GPRMC,".to_owned(), "G".repeat(999) + "\0\0\x01"] {
        let file = file.as_bytes();
        assert_eq!(Container::detect(file, content_type(file, "video/mp2t")), None);
    }
}

#[test]
fn a_file_is_not_served_if_it_cannot_be_read_or_exceeds_a_limit() {
    assert!(Container::Boxes.plan(100, &mut |_| None).is_none());
    let file = [b"\0\0\0\0moov".to_vec(), b"\0\0\0\x08trak".repeat(70_000)].concat();
    assert!(plan(Container::Boxes, &file).is_none());
}

#[test]
fn corruption_and_truncation_do_not_make_a_parser_panic() {
    let described = WITH_LOCATION.into_iter().chain(AUDIO).map(|(name, _)| name);
    for name in described.chain(TAGGED).chain(["clip.m2t"]) {
        let mut file = fixture(name);
        let container = container(&file);
        for at in (0..file.len()).step_by(7) {
            plan(container, &file[..at]);
            for byte in [0, 0xff] {
                let original = std::mem::replace(&mut file[at], byte);
                plan(container, &file).unwrap_or_default().edits.apply(0, &mut file.clone());
                file[at] = original;
            }
        }
    }
}
