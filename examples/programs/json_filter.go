// json_filter FIELD VALUE: prints the JSON Lines records of the input whose
// FIELD is the string VALUE, or a number, true, false or null with that spelling.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
)

const maxLineBytes = 8 << 20

func is(raw json.RawMessage, value string) bool {
	var text string
	if len(raw) == 0 || raw[0] != '"' {
		return len(raw) > 0 && string(raw) == value
	}
	return json.Unmarshal(raw, &text) == nil && text == value
}

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: json_filter FIELD VALUE")
		os.Exit(1)
	}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, maxLineBytes)
	for number := 1; lines.Scan(); number++ {
		if len(lines.Bytes()) == 0 {
			continue
		}
		var fields map[string]json.RawMessage
		if json.Unmarshal(lines.Bytes(), &fields) != nil || fields == nil {
			fmt.Fprintf(os.Stderr, "line %d: not a JSON object\n", number)
			os.Exit(1)
		}
		if is(fields[os.Args[1]], os.Args[2]) {
			fmt.Println(lines.Text())
		}
	}
	if err := lines.Err(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
