// Prints the word frequencies of the input in descending order.
package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"sort"
)

// lower lowercases letters, digits and non-ASCII bytes, and returns a space for
// anything else.
func lower(char rune) rune {
	switch {
	case 'A' <= char && char <= 'Z':
		return char + 'a' - 'A'
	case 'a' <= char && char <= 'z', '0' <= char && char <= '9', char >= 128:
		return char
	}
	return ' '
}

func main() {
	input, err := io.ReadAll(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	counts := map[string]int{}
	for _, word := range bytes.Fields(bytes.Map(lower, input)) {
		counts[string(word)]++
	}
	words := make([]string, 0, len(counts))
	for word := range counts {
		words = append(words, word)
	}
	sort.Slice(words, func(i, j int) bool {
		if counts[words[i]] != counts[words[j]] {
			return counts[words[i]] > counts[words[j]]
		}
		return words[i] < words[j]
	})
	for _, word := range words {
		fmt.Println(counts[word], word)
	}
}
