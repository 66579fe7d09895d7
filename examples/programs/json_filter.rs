//! json_filter FIELD VALUE: prints the JSON Lines records of the input whose
//! FIELD is the string VALUE, or a number, true, false or null with that spelling.
use std::io::{self, Read};
use std::process::exit;

/// A JSON parser over a slice. Each method returns None on invalid JSON.
struct Json<'a> {
    rest: &'a str,
}

impl<'a> Json<'a> {
    fn skip_blanks(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n']);
    }

    fn take(&mut self, word: &str) -> Option<()> {
        self.rest = self.rest.strip_prefix(word)?;
        Some(())
    }

    fn unit(&mut self) -> Option<u32> {
        let digits = self.rest.get(..4)?;
        self.rest = &self.rest[4..];
        let are_digits = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        are_digits.then(|| u32::from_str_radix(digits, 16).ok())?
    }

    fn escape(&mut self) -> Option<char> {
        let char = self.rest.chars().next()?;
        self.rest = &self.rest[char.len_utf8()..];
        Some(match char {
            '"' | '\\' | '/' => char,
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let mut code = self.unit()?;
                let after = Json { rest: self.rest };
                if (0xD800..0xDC00).contains(&code) && self.take("\\u").is_some() {
                    match self.unit() {
                        Some(low @ 0xDC00..=0xDFFF) => {
                            code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
                        }
                        _ => *self = after,
                    }
                }
                char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            _ => return None,
        })
    }

    fn string(&mut self) -> Option<String> {
        self.take("\"")?;
        let mut text = String::new();
        loop {
            let end = self.rest.find(|char: char| char == '"' || char == '\\' || char < ' ')?;
            text.push_str(&self.rest[..end]);
            self.rest = &self.rest[end..];
            if self.take("\"").is_some() {
                return Some(text);
            }
            self.take("\\")?;
            text.push(self.escape()?);
        }
    }

    fn digits(&mut self) -> Option<()> {
        let rest = self.rest.trim_start_matches(|char: char| char.is_ascii_digit());
        let are_some = rest.len() < self.rest.len();
        self.rest = rest;
        are_some.then_some(())
    }

    fn number(&mut self) -> Option<()> {
        let _ = self.take("-");
        if self.take("0").is_none() {
            self.digits()?;
        }
        if self.take(".").is_some() {
            self.digits()?;
        }
        if self.take("e").or_else(|| self.take("E")).is_some() {
            let _ = self.take("-").or_else(|| self.take("+"));
            self.digits()?;
        }
        Some(())
    }

    /// Skips an array or an object, calling `on_field` for each field and its value.
    fn items(&mut self, end: &str, on_field: &mut dyn FnMut(String, &'a str)) -> Option<()> {
        self.skip_blanks();
        if self.take(end).is_some() {
            return Some(());
        }
        loop {
            self.skip_blanks();
            let name = if end == "}" { self.string()? } else { String::new() };
            if end == "}" {
                self.skip_blanks();
                self.take(":")?;
                self.skip_blanks();
            }
            let from = self.rest;
            self.value()?;
            on_field(name, &from[..from.len() - self.rest.len()]);
            self.skip_blanks();
            if self.take(end).is_some() {
                return Some(());
            }
            self.take(",")?;
        }
    }

    fn value(&mut self) -> Option<()> {
        match self.rest.as_bytes().first()? {
            b'"' => self.string().map(drop),
            b'{' => self.take("{").and_then(|()| self.items("}", &mut |_, _| {})),
            b'[' => self.take("[").and_then(|()| self.items("]", &mut |_, _| {})),
            b't' => self.take("true"),
            b'f' => self.take("false"),
            b'n' => self.take("null"),
            _ => self.number(),
        }
    }
}

/// Returns whether the object in `line` has the field.
fn has(line: &str, field: &str, value: &str) -> Option<bool> {
    let mut found = false;
    let mut json = Json { rest: line };
    json.skip_blanks();
    json.take("{")?;
    json.items("}", &mut |name, raw| {
        if name == field {
            let text = Json { rest: raw }.string();
            found = text.as_deref().unwrap_or(raw) == value;
        }
    })?;
    json.skip_blanks();
    json.rest.is_empty().then_some(found)
}

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, field, value] = args.as_slice() else {
        eprintln!("usage: json_filter FIELD VALUE");
        exit(1)
    };
    let mut input = String::new();
    io::stdin().read_to_string(&mut input)?;
    for (index, line) in input.lines().enumerate() {
        if line.is_empty() {
            continue;
        }
        match has(line, field, value) {
            Some(true) => println!("{line}"),
            Some(false) => {}
            None => {
                eprintln!("line {}: not a JSON object", index + 1);
                exit(1)
            }
        }
    }
    Ok(())
}
