package output

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/printable"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Table draws rows of cells under upper-case headers, two spaces between
// columns. It remembers how wide its columns are, so that the rows of a watch
// stay below each other; they only ever grow.
type Table struct {
	Columns []string
	widths  []int
	Now     func() time.Time
}

// fit makes room for the headers (when they are shown) and rows.
func (g *Table) fit(header bool, rows [][]string) {
	if header {
		rows = append([][]string{g.Columns}, rows...)
	}
	for _, row := range rows {
		for i, cell := range row {
			if i == len(g.widths) {
				g.widths = append(g.widths, 0)
			}
			g.widths[i] = max(g.widths[i], textutil.Width(printable.Escape(cell)))
		}
	}
}

func (g *Table) line(cells []string) string {
	var b strings.Builder
	for i, cell := range cells {
		cell = printable.Escape(cell)
		b.WriteString(cell)
		if i < len(cells)-1 {
			pad := 0
			if i < len(g.widths) {
				pad = max(0, g.widths[i]-textutil.Width(cell))
			}
			b.WriteString(strings.Repeat(" ", pad+2))
		}
	}
	return strings.TrimRight(b.String(), " ") + "\n"
}

// Print draws a whole table.
func (g *Table) Print(w io.Writer, header bool, rows [][]string) error {
	g.fit(header, rows)
	var b strings.Builder
	if header {
		b.WriteString(g.line(g.Columns))
	}
	for _, row := range rows {
		b.WriteString(g.line(row))
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("print: %w", err)
	}
	return nil
}

// FormatCells readies the cells of a row for a person: times become ages.
func (g *Table) FormatCells(row *skeinv1.TableRow) []string {
	cells := make([]string, len(row.GetCells()))
	for i, cell := range row.GetCells() {
		column := ""
		if i < len(g.Columns) {
			column = g.Columns[i]
		}
		cells[i] = humanise(column, textutil.Sanitize(cell), g.Now())
	}
	return cells
}

// humanise shows a time, sent as RFC 3339, as how long ago it was, or in the
// column EXPIRES as how long it is still to come. Other cells stay.
func humanise(column, cell string, now time.Time) string {
	at, err := time.Parse(time.RFC3339, cell)
	if err != nil {
		return cell
	}
	if strings.EqualFold(column, "EXPIRES") {
		if !at.After(now) {
			return "expired"
		}
		return textutil.Age(at.Sub(now))
	}
	return textutil.Age(now.Sub(at))
}
