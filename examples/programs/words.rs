//! Prints the word frequencies of the input in descending order.
use std::cmp::Reverse;
use std::collections::HashMap;
use std::io::{self, Read, Write};

/// Word bytes are letters, digits and non-ASCII bytes.
fn is_in_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii()
}

fn main() -> io::Result<()> {
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    input.make_ascii_lowercase();

    let mut counts: HashMap<&[u8], u32> = HashMap::new();
    for word in input.split(|byte| !is_in_word(byte)) {
        if !word.is_empty() {
            *counts.entry(word).or_default() += 1;
        }
    }
    let mut words: Vec<_> = counts.into_iter().collect();
    words.sort_unstable_by_key(|&(word, count)| (Reverse(count), word));

    let mut output = io::stdout().lock();
    for (word, count) in words {
        write!(output, "{count} ")?;
        output.write_all(word)?;
        output.write_all(b"\n")?;
    }
    Ok(())
}
