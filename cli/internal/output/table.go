package output

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/printable"
	"github.com/skein-dev/skein/internal/text/textwrap"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Table prints rows under upper-case headers, with two spaces between columns. Column widths are
// remembered and only grow, so that the rows of a watch stay aligned.
type Table struct {
	Columns []string
	widths  []int
	Now     func() time.Time
}

// fit widens the columns for the rows and, if header is set, the headers.
func (t *Table) fit(header bool, rows [][]string) {
	if header {
		rows = append([][]string{t.Columns}, rows...)
	}
	for _, row := range rows {
		for i, cell := range row {
			if i == len(t.widths) {
				t.widths = append(t.widths, 0)
			}
			t.widths[i] = max(t.widths[i], textwrap.Width(printable.Escape(cell)))
		}
	}
}

func (t *Table) line(cells []string) string {
	var b strings.Builder
	for i, cell := range cells {
		cell = printable.Escape(cell)
		b.WriteString(cell)
		if i < len(cells)-1 {
			pad := 0
			if i < len(t.widths) {
				pad = max(0, t.widths[i]-textwrap.Width(cell))
			}
			b.WriteString(strings.Repeat(" ", pad+2))
		}
	}
	return strings.TrimRight(b.String(), " ") + "\n"
}

// Print writes the rows, preceded by the headers if header is set.
func (t *Table) Print(w io.Writer, header bool, rows [][]string) error {
	t.fit(header, rows)
	var b strings.Builder
	if header {
		b.WriteString(t.line(t.Columns))
	}
	for _, row := range rows {
		b.WriteString(t.line(row))
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}

// FormatCells prepares a row for display, converting timestamps to ages.
func (t *Table) FormatCells(row *skeinv1.TableRow) []string {
	cells := make([]string, len(row.GetCells()))
	for i, cell := range row.GetCells() {
		column := ""
		if i < len(t.Columns) {
			column = t.Columns[i]
		}
		cells[i] = humanize(column, textutil.Sanitize(cell), t.Now())
	}
	return cells
}

// humanize converts an RFC 3339 timestamp to an age or, in the EXPIRES column, to the time
// remaining. Other cells are returned unchanged.
func humanize(column, cell string, now time.Time) string {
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
