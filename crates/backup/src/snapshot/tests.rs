use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::testing::{self, PAGE, database, sample, update_meta_checksums, with_trailer};

#[test]
fn a_valid_snapshot_is_summarized_and_its_offsets_locate_the_values() {
    for length in [10, 5000, 70_000] {
        let file = with_trailer(sample(length));
        let expected = Summary {
            revision: 13,
            entries: 12,
            storage_version: Some("3.6.0".into()),
            size: file.len() as u64,
            sha256: sha256(&file),
        };
        assert_eq!(verify(&file).unwrap(), expected);
        for (bucket, exists) in [
            ("key", true),
            ("meta", true),
            ("lease", true),
            ("auth", false),
        ] {
            let found = Database::open(&file).unwrap().for_each(bucket, |entry| {
                assert!(file[bbolt::index(entry.offset)..].starts_with(entry.value));
                Ok::<_, Error>(())
            });
            assert_eq!(found.unwrap(), exists);
        }
    }
}

#[test]
fn the_revision_includes_a_bump() {
    let key = vec![(testing::revision(7), Vec::new())];
    let meta = vec![(b"finishedCompactRev".to_vec(), testing::revision(900))];
    let file = with_trailer(database(&[("key", key), ("meta", meta)]));
    assert_eq!(verify(&file).unwrap().revision, 900);
}

#[test]
fn every_truncation_is_detected() {
    let file = with_trailer(sample(10));
    for length in (0..file.len()).step_by(16) {
        let result = verify(&file[..length].to_vec());
        assert!(
            matches!(result, Err(Error::Incomplete(_) | Error::Checksum)),
            "{length}"
        );
    }
    let result = verify(&with_trailer(file[..4 * PAGE].to_vec()));
    assert!(matches!(
        result,
        Err(Error::Database(bbolt::Error::Truncated))
    ));
}

#[test]
fn a_database_file_is_told_from_a_truncated_snapshot_and_from_other_formats() {
    let (database, snapshot) = (sample(10), with_trailer(sample(10)));
    let preallocated = [database.clone(), vec![0; PAGE]].concat();
    let gzip = [&[0x1F, 0x8B, 8][..], &[7; 509 + TRAILER]].concat();
    for (file, expected) in [
        (&snapshot[..], "Ok(Snapshot)"),
        (&database[..], "Ok(Database)"),
        (&preallocated[..], "Ok(Database)"),
        (&database[..4 * PAGE], "Err(Database(Truncated))"),
        (&gzip[..], "Err(OtherFormat)"),
        (&br#"{"version": 1}"#[..], "Err(OtherFormat)"),
    ] {
        assert_eq!(format!("{:?}", format(&file.to_vec())), expected);
    }
}

#[test]
fn a_zeroed_page_is_detected_despite_a_valid_hash() {
    for page in 2..sample(10).len() / PAGE {
        let mut file = sample(10);
        file[page * PAGE..][..PAGE].fill(0);
        let result = verify(&with_trailer(file));
        assert!(
            matches!(result, Err(Error::Database(bbolt::Error::Damaged(id, _))) if id == page as u64),
            "{result:?}"
        );
    }
}

#[test]
fn each_kind_of_damage_is_named() {
    // Pages 3 to 5 are the leaves of the branch on page 6.
    let cases: [(usize, usize, &[u8], &str); 9] = [
        (6, 24, &[6], "referenced twice"),
        (6, 24, &[99], "outside"),
        (6, 24, &[5], "out of order"),
        (3, 8, &[4], "type"),
        (3, 10, &[3], "misplaced"),
        (3, 10, &[0], "empty"),
        (3, 31, &[0xFF], "too large"),
        (3, 97, &[0], "record"),
        (2, 10, &[1, 0, 0, 0, 0, 0, 3], "referenced twice"),
    ];
    for (page, offset, bytes, problem) in cases {
        let mut file = sample(10);
        file[page * PAGE + offset..][..bytes.len()].copy_from_slice(bytes);
        let error = verify(&with_trailer(file)).unwrap_err().to_string();
        assert!(error.contains(problem), "{problem}: {error}");
    }
}

#[test]
fn one_valid_meta_page_is_enough() {
    let mut file = sample(10);
    file[40] ^= 1;
    assert_eq!(verify(&with_trailer(file.clone())).unwrap().entries, 12);
    file[PAGE + 40] ^= 1;
    assert!(matches!(
        Database::open(&file),
        Err(bbolt::Error::NotADatabase)
    ));
}

fn setting(name: &str, default: u32) -> u32 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: setting("ICHOR_FUZZ_CASES", 3000),
        rng_seed: RngSeed::Fixed(setting("ICHOR_FUZZ_SEED", 1).into()),
        ..ProptestConfig::default()
    })]

    /// The checksums are recomputed, so that the mutations reach the parser.
    #[test]
    fn fuzzed_databases_cause_no_panic_and_no_read_outside_the_file(
        length in prop_oneof![Just(10_usize), Just(1500)],
        edits in prop::collection::vec(
            (0..11_usize, 0..200_usize, prop_oneof![Just(1_usize), 1..9_usize], prop_oneof![0..12_u8, Just(0xFF), any::<u8>()]),
            1..5,
        ),
    ) {
        let mut file = sample(length);
        for (page, offset, width, byte) in edits {
            let start = page * PAGE % file.len() + offset;
            file[start..][..width].fill(byte);
        }
        update_meta_checksums(&mut file);
        match verify(&with_trailer(file)) {
            Ok(summary) => prop_assert!(summary.entries <= 12),
            Err(error) => prop_assert!(!matches!(error, Error::Database(bbolt::Error::Io(_)))),
        }
    }
}
