//! Helpers that the fuzz targets share.

use std::{env, fmt::Display, path::PathBuf, process};

use libfuzzer_sys::fuzzer_mutate;

/// The text that seeds and dictionaries use for a password.
pub const SECRET: &str = "hunter2";

const LIMITS: [&str; 14] = [
    "0",
    "1",
    "-1",
    "65536",
    "2147483647",
    "2147483648",
    "4294967295",
    "4294967296",
    "4611686018427387904",
    "9223372036854775806",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "18446744073709551616",
];

/// Mutates like libFuzzer, but sometimes replaces a decimal number with the limit of an integer type. Mutations of bytes
/// almost never spell one.
pub fn mutate(data: &mut [u8], size: usize, max_size: usize, seed: u32) -> usize {
    let mut random = fastrand::Rng::with_seed(seed.into());
    let replaced = (random.u8(..8) == 0).then(|| replace_number(data, size, max_size, &mut random));
    replaced.flatten().unwrap_or_else(|| fuzzer_mutate(data, size, max_size))
}

fn replace_number(
    data: &mut [u8],
    size: usize,
    max_size: usize,
    random: &mut fastrand::Rng,
) -> Option<usize> {
    let is_start = |at: &usize| data[*at].is_ascii_digit() && (*at == 0 || !data[at - 1].is_ascii_digit());
    let start = random.choice((0..size).filter(is_start).collect::<Vec<_>>())?;
    let end = (start..size).find(|at| !data[*at].is_ascii_digit()).unwrap_or(size);
    let limit = random.choice(LIMITS)?.as_bytes();
    let new_size = Some(size - (end - start) + limit.len()).filter(|size| *size <= max_size)?;
    data.copy_within(end..size, start + limit.len());
    data[start..start + limit.len()].copy_from_slice(limit);
    Some(new_size)
}

/// Returns the path of this process's temporary file, for parsers that read one.
pub fn temporary_file() -> PathBuf {
    env::temp_dir().join(format!("zms-fuzz-{}", process::id()))
}

/// Checks that a message is fit for a log.
///
/// # Panics
/// If it is longer than `max_len` bytes or has a control character.
#[track_caller]
pub fn assert_one_line(message: &impl Display, max_len: usize) {
    let message = message.to_string();
    assert!(message.len() <= max_len, "longer than {max_len} bytes: {message:?}");
    assert!(!message.contains(char::is_control), "has a control character: {message:?}");
}
