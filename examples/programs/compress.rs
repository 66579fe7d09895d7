//! Compresses the input. README.md describes the format.
use std::io::{self, Read, Write};

const MAX_LITERALS: usize = 128;
const MIN_MATCH: usize = 4;
const MAX_MATCH: usize = 131;
const MAX_DISTANCE: usize = 1 << 16;
const HASH_BITS: u32 = 15;

fn hash(bytes: &[u8]) -> usize {
    let word = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    (word.wrapping_mul(2654435761) >> (32 - HASH_BITS)) as usize
}

fn push_literals(output: &mut Vec<u8>, literals: &[u8]) {
    for run in literals.chunks(MAX_LITERALS) {
        output.push((run.len() - 1) as u8);
        output.extend_from_slice(run);
    }
}

fn main() -> io::Result<()> {
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let mut output = Vec::new();
    let mut last = vec![None; 1 << HASH_BITS]; // last position of each four-byte hash
    let (mut at, mut literals) = (0, 0);
    while input.len() - at >= MIN_MATCH {
        let seen: Option<usize> = last[hash(&input[at..])].replace(at);
        let matched = seen.filter(|from| at - from <= MAX_DISTANCE).map(|from| {
            let pairs = input[from..].iter().zip(&input[at..]).take(MAX_MATCH);
            (at - from - 1, pairs.take_while(|(one, other)| one == other).count())
        });
        match matched {
            Some((distance, count)) if count >= MIN_MATCH => {
                push_literals(&mut output, &input[literals..at]);
                output.push((128 + count - MIN_MATCH) as u8);
                output.extend_from_slice(&(distance as u16).to_le_bytes());
                at += count;
                literals = at;
            }
            _ => at += 1,
        }
    }
    push_literals(&mut output, &input[literals..]);
    io::stdout().write_all(&output)
}
