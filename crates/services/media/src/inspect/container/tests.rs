use bytes::Bytes;

use super::*;
use crate::inspect::content_type;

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
const TAGGED: [&str; 14] = [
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
];

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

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
fn a_file_is_not_served_if_it_cannot_be_read_or_exceeds_a_limit() {
    assert!(Container::Boxes.plan(100, &mut |_| None).is_none());
    let file = [b"\0\0\0\0moov".to_vec(), b"\0\0\0\x08trak".repeat(70_000)].concat();
    assert!(plan(Container::Boxes, &file).is_none());
}

#[test]
fn corruption_and_truncation_do_not_make_a_parser_panic() {
    for name in WITH_LOCATION.into_iter().chain(AUDIO).map(|(name, _)| name).chain(TAGGED) {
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
