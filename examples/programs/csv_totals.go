// csv_totals GROUP VALUE: sums column VALUE of a CSV file, grouped by column
// GROUP. Values are amounts with at most two decimals.
package main

import (
	"encoding/csv"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
)

type total struct {
	count int
	cents int64
}

func parseAmount(text string) (int64, bool) {
	whole, decimals, _ := strings.Cut(text, ".")
	if len(decimals) > 2 || strings.HasPrefix(text, "+") {
		return 0, false
	}
	cents, err := strconv.ParseInt(whole+decimals+"00"[len(decimals):], 10, 64)
	return cents, err == nil
}

func formatAmount(cents int64) string {
	sign := ""
	if cents < 0 {
		sign, cents = "-", -cents
	}
	return fmt.Sprintf("%s%d.%02d", sign, cents/100, cents%100)
}

func fail(what, which string) {
	fmt.Fprintf(os.Stderr, "%s: %s\n", what, which)
	os.Exit(1)
}

func main() {
	if len(os.Args) != 3 {
		fail("usage", "csv_totals GROUP VALUE")
	}
	rows := csv.NewReader(os.Stdin)
	rows.FieldsPerRecord = -1
	rows.ReuseRecord = true
	head, err := rows.Read()
	if err != nil {
		fail("no columns", err.Error())
	}
	group, value := slices.Index(head, os.Args[1]), slices.Index(head, os.Args[2])
	if group < 0 {
		fail("no such column", os.Args[1])
	}
	if value < 0 {
		fail("no such column", os.Args[2])
	}

	totals := map[string]*total{}
	for {
		row, err := rows.Read()
		if err == io.EOF {
			break
		}
		if err != nil {
			fail("not CSV", err.Error())
		}
		if len(row) <= max(group, value) {
			fail("too few fields", strings.Join(row, ","))
		}
		cents, ok := parseAmount(row[value])
		if !ok {
			fail("not an amount", row[value])
		}
		sum := totals[row[group]]
		if sum == nil {
			sum = &total{}
			totals[strings.Clone(row[group])] = sum
		}
		sum.count++
		sum.cents += cents
	}

	groups := make([]string, 0, len(totals))
	for name := range totals {
		groups = append(groups, name)
	}
	slices.Sort(groups)
	output := csv.NewWriter(os.Stdout)
	output.Write([]string{os.Args[1], "count", os.Args[2]})
	for _, name := range groups {
		sum := totals[name]
		output.Write([]string{name, strconv.Itoa(sum.count), formatAmount(sum.cents)})
	}
	output.Flush()
	if err := output.Error(); err != nil {
		fail("output", err.Error())
	}
}
