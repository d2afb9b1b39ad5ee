//! A deterministic fuzzer: it corrupts valid input, and passes it to a parser. The parser may accept or refuse the input, but must not
//! panic, overflow, or allocate much more memory than the size of the input.
//!
//! A test tries [`INPUTS`] inputs of each kind, or as many as the environment variable `GRAMME_DAMAGED_INPUTS` says. Inputs are numbered,
//! and each is determined by its number alone. If one makes the test fail, the test prints its number and its bytes. Set
//! `GRAMME_DAMAGED_FIRST` to that number to start there, or to any other number to try different inputs.

#![forbid(unsafe_code)]

mod random;

use random::Random;

/// Returns the length of a file's contents without the preallocated zeros at their end, where damage would have no effect.
pub fn written_len(mut bytes: &[u8]) -> usize {
    while let Some(rest) = bytes.strip_suffix(&[0; 4096]).or_else(|| bytes.strip_suffix(&[0])) {
        bytes = rest;
    }
    bytes.len()
}

/// Inputs of one kind, and what is needed to fuzz their parser.
#[derive(Clone, Copy, Debug)]
pub struct Samples<'a> {
    /// Valid inputs, from which the damaged ones are derived.
    pub valid: &'a [Vec<u8>],
    /// Tokens that mean something to the parser, such as separators and maximum values.
    pub words: &'a [&'a [u8]],
    /// Recomputes the checksums of an input, so that the damage gets past them.
    pub reseal: fn(&mut [u8]),
    /// Runs a closure and returns how many bytes it allocated, or 0 if allocations are not counted.
    pub allocated: fn(&mut dyn FnMut()) -> u64,
}

impl<'a> Samples<'a> {
    /// Returns samples with no tokens, no checksums and no limit on allocations.
    pub fn new(valid: &'a [Vec<u8>]) -> Samples<'a> {
        let allocated = |work: &mut dyn FnMut()| {
            work();
            0
        };
        Samples { valid, words: &[], reseal: |_| {}, allocated }
    }

    /// Passes the valid inputs to `read`, which must accept them, and then damaged ones. `read` returns whether it accepted an input, and
    /// panics if it finds a bug.
    pub fn damage(&self, mut read: impl FnMut(&[u8]) -> bool) {
        for input in self.valid {
            assert!(self.try_one(input, &mut read), "a valid input is refused: {}", render(input));
        }
        let (first, inputs) =
            (env_number("GRAMME_DAMAGED_FIRST", 0), env_number("GRAMME_DAMAGED_INPUTS", INPUTS));
        for number in first..first + inputs {
            let input = self.damaged(number);
            let _guard = PrintOnPanic { number, input: &input };
            self.try_one(&input, &mut read);
        }
    }

    fn try_one(&self, input: &[u8], read: &mut impl FnMut(&[u8]) -> bool) -> bool {
        let mut is_accepted = false;
        let allocated = (self.allocated)(&mut || is_accepted = read(input));
        let limit = ALLOCATED_ALWAYS + ALLOCATED_PER_BYTE * input.len() as u64;
        assert!(allocated <= limit, "{allocated} bytes allocated for an input of {} bytes", input.len());
        is_accepted
    }

    /// Returns the damaged input with this number.
    fn damaged(&self, number: u64) -> Vec<u8> {
        let mut random = Random::new(number);
        let mut input = random.one_of(self.valid).clone();
        for _ in 0..=random.below(4) {
            self.change(&mut random, &mut input);
        }
        input.truncate(INPUT_BYTES_MAX);
        // Leave the checksums of one input in eight wrong, to test the checksum errors too.
        if random.below(8) > 0 {
            (self.reseal)(&mut input);
        }
        input
    }

    fn change(&self, random: &mut Random, input: &mut Vec<u8>) {
        let at = random.below(input.len() + 1);
        let end = (at + 1 + random.below(16)).min(input.len());
        let piece = input[at..end].to_vec();
        match random.below(10) {
            0 | 1 => {
                let bit = 1 << random.below(8);
                input[at..end].iter_mut().take(1).for_each(|byte| *byte ^= bit);
            }
            2 => input[at..end].iter_mut().take(1).for_each(|byte| *byte = byte.wrapping_add(1)),
            3 => input[at..end].iter_mut().take(1).for_each(|byte| *byte = byte.wrapping_sub(1)),
            4 => _ = input.drain(at..end),
            5 => {
                let times = if random.below(8) == 0 { 256 } else { 1 + random.below(3) };
                _ = input.splice(at..at, piece.repeat(times));
            }
            6 => {
                let other = random.one_of(self.valid);
                let from = random.below(other.len() + 1);
                let to = from + random.below(other.len() - from + 1);
                _ = input.splice(at..end, other[from..to].iter().copied());
            }
            7 if random.below(4) == 0 => input.truncate(at),
            _ => {
                let is_own = !self.words.is_empty() && random.below(4) > 0;
                let word = *random.one_of(if is_own { self.words } else { &NUMBERS });
                let replaced = if random.below(2) == 0 { at } else { (at + word.len()).min(input.len()) };
                _ = input.splice(at..replaced, word.iter().copied());
            }
        }
    }
}

/// Prints an input if the test fails while it is tried.
struct PrintOnPanic<'i> {
    number: u64,
    input: &'i [u8],
}

impl Drop for PrintOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("damaged input {}: {}", self.number, render(self.input));
        }
    }
}

fn render(input: &[u8]) -> String {
    match std::str::from_utf8(input) {
        Ok(text) => format!("{text:?}"),
        Err(_) => input.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}

fn env_number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}: use a whole number")),
        Err(_) => default,
    }
}

/// How many damaged inputs of one kind a test tries.
pub const INPUTS: u64 = 400;
const INPUT_BYTES_MAX: usize = 64 << 10;
/// How many bytes a parser may allocate for any input, and in addition for each byte of the input.
const ALLOCATED_ALWAYS: u64 = 256 << 10;
const ALLOCATED_PER_BYTE: u64 = 512;
/// Boundary values: as varints, and in four and eight bytes.
const NUMBERS: [&[u8]; 10] = [
    &[0],
    &[0xff],
    &[0xff, 0x7f],
    &[0; 4],
    &[0; 8],
    &[0xff; 4],
    &[0xff; 8],
    &[0xff, 0xff, 0xff, 0x7f],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_input_follows_from_its_number_and_most_differ() {
        let valid = [b"a valid input".to_vec(), b"another".to_vec()];
        let samples = Samples { words: &[b"word"], ..Samples::new(&valid) };
        let all: Vec<Vec<u8>> = (0..1000).map(|number| samples.damaged(number)).collect();
        assert!((0..1000).all(|number| samples.damaged(number) == all[number as usize]));
        let distinct: std::collections::BTreeSet<&Vec<u8>> = all.iter().collect();
        assert!(distinct.len() > 800, "{} distinct inputs", distinct.len());
        assert!(all.iter().any(|input| input.windows(4).any(|part| part == b"word")));
    }

    #[test]
    #[should_panic(expected = "2000000 bytes allocated for an input of 1 bytes")]
    fn a_reader_that_takes_too_much_memory_fails() {
        let allocated = |work: &mut dyn FnMut()| {
            work();
            2_000_000
        };
        Samples { allocated, ..Samples::new(&[vec![7]]) }.damage(|_| true);
    }
}
