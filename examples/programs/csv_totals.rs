//! csv_totals GROUP VALUE: sums column VALUE of a CSV file, grouped by column
//! GROUP. Values are amounts with at most two decimals.
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::process::exit;

/// Consumes the next row of `rest` and unquotes its fields; `None` at the end.
fn next_row(rest: &mut &str) -> Option<Vec<String>> {
    *rest = rest.trim_start_matches(['\r', '\n']);
    if rest.is_empty() {
        return None;
    }
    let (mut row, mut field) = (Vec::new(), String::new());
    let mut is_quoted = false;
    let mut chars = rest.char_indices().peekable();
    let mut end = rest.len();
    while let Some((at, char)) = chars.next() {
        match char {
            '"' if is_quoted => {
                if chars.next_if(|&(_, next)| next == '"').is_some() {
                    field.push('"');
                } else {
                    is_quoted = false;
                }
            }
            _ if is_quoted => field.push(char),
            '"' if field.is_empty() => is_quoted = true,
            ',' => row.push(std::mem::take(&mut field)),
            '\n' => {
                end = at;
                break;
            }
            _ => field.push(char),
        }
    }
    if field.ends_with('\r') {
        field.pop();
    }
    row.push(field);
    *rest = &rest[end..];
    Some(row)
}

fn parse_amount(text: &str) -> Option<i64> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    if decimals.len() > 2 || text.starts_with('+') {
        return None;
    }
    format!("{whole}{decimals:0<2}").parse().ok()
}

fn quoted(text: &str) -> String {
    if text.starts_with(' ') || text.contains([',', '"', '\r', '\n']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.to_string()
    }
}

fn fail(what: &str, which: &str) -> ! {
    eprintln!("{what}: {which}");
    exit(1)
}

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, group_name, value_name] = args.as_slice() else {
        fail("usage", "csv_totals GROUP VALUE")
    };
    let mut input = String::new();
    io::stdin().read_to_string(&mut input)?;
    let mut rest = input.as_str();
    let head = next_row(&mut rest).unwrap_or_default();
    let column = |name: &String| {
        let found = head.iter().position(|each| each == name);
        found.unwrap_or_else(|| fail("no such column", name))
    };
    let (group, value) = (column(group_name), column(value_name));

    let mut totals: BTreeMap<String, (u64, i64)> = BTreeMap::new();
    while let Some(mut row) = next_row(&mut rest) {
        if row.len() <= group.max(value) {
            fail("too few fields", &row.join(","));
        }
        let Some(cents) = parse_amount(&row[value]) else {
            fail("not an amount", &row[value])
        };
        let total = totals.entry(row.swap_remove(group)).or_default();
        *total = (total.0 + 1, total.1 + cents);
    }

    println!("{},count,{}", quoted(group_name), quoted(value_name));
    for (name, (count, cents)) in totals {
        let sign = if cents < 0 { "-" } else { "" };
        let size = cents.unsigned_abs();
        println!("{},{count},{sign}{}.{:02}", quoted(&name), size / 100, size % 100);
    }
    Ok(())
}
