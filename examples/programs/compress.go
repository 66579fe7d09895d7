// Compresses the input. README.md describes the format.
package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"os"
)

const (
	maxLiterals = 128
	minMatch    = 4
	maxMatch    = 131
	maxDistance = 1 << 16
	hashBits    = 15
)

func writeLiterals(output *bufio.Writer, literals []byte) {
	for len(literals) > 0 {
		count := min(len(literals), maxLiterals)
		output.WriteByte(byte(count - 1))
		output.Write(literals[:count])
		literals = literals[count:]
	}
}

func main() {
	input, err := io.ReadAll(os.Stdin)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	output := bufio.NewWriter(os.Stdout)
	var last [1 << hashBits]int // last position of each four-byte hash, plus one
	at, literals := 0, 0
	for len(input)-at >= minMatch {
		slot := &last[binary.LittleEndian.Uint32(input[at:])*2654435761>>(32-hashBits)]
		match, count := *slot-1, 0
		*slot = at + 1
		if match >= 0 && at-match <= maxDistance {
			for count < maxMatch && at+count < len(input) && input[match+count] == input[at+count] {
				count++
			}
		}
		if count < minMatch {
			at++
			continue
		}
		distance := at - match - 1
		writeLiterals(output, input[literals:at])
		output.Write([]byte{byte(128 + count - minMatch), byte(distance), byte(distance >> 8)})
		at += count
		literals = at
	}
	writeLiterals(output, input[literals:])
	if err := output.Flush(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
