package output

import (
	"strings"
	"testing"
	"time"
	"unicode"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/internal/text/textwrap"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestHumanize(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct{ column, cell, want string }{
		{"AGE", "2026-05-01T11:56:48Z", "3m12s"},
		{"LAST SEEN", "2026-05-01T13:59:55+02:00", "5s"},
		{"AGE", "2026-05-01T12:00:09Z", "0s"}, // the node's clock is ahead
		{"EXPIRES", "2026-05-03T12:00:00Z", "2d"},
		{"EXPIRES", "2026-05-01T12:00:00Z", "expired"},
		{"AGE", "<unknown>", "<unknown>"},
		{"NAME", "2026", "2026"},
	} {
		if got := humanize(tt.column, tt.cell, now); got != tt.want {
			t.Errorf("humanize(%s, %s) = %q, want %q", tt.column, tt.cell, got, tt.want)
		}
	}
}

func TestTableAlignsWideCharacters(t *testing.T) {
	table := &Table{Columns: []string{"NAME", "STATUS", "NOTE"}, Now: time.Now}
	var b strings.Builder
	if err := table.Print(&b, true, [][]string{{"web", "Running", "x"}, {"日本", "é", ""}, {"🦢", "Pending", "y"}}); err != nil {
		t.Fatal(err)
	}
	want := "" +
		"NAME  STATUS   NOTE\n" +
		"web   Running  x\n" +
		"日本  é\n" +
		"🦢    Pending  y\n"
	if b.String() != want {
		t.Errorf("got:\n%swant:\n%s", b.String(), want)
	}
	b.Reset()
	if err := table.Print(&b, false, [][]string{{"w", "OK", "z"}}); err != nil { // later rows keep the column widths
		t.Fatal(err)
	}
	if want := "w     OK       z\n"; b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}

func TestFormatCellsStripsEscapes(t *testing.T) {
	table := &Table{Columns: []string{"NAME"}, Now: time.Now}
	got := table.FormatCells(&skeinv1.TableRow{Cells: []string{"a\x1b[2Jb\x07\u009bc\r"}})
	if want := "a[2Jbc"; got[0] != want {
		t.Errorf("cell = %q, want %q", got[0], want)
	}
}

func TestTableColumnsAlign(t *testing.T) {
	left, right := rapid.StringMatching(`[a-z日é🦢]{0,6}`), rapid.StringMatching(`[A-Z]{1,6}`)
	testtier.Check(t, func(t *rapid.T) {
		var rows [][]string
		for range rapid.IntRange(1, 5).Draw(t, "rows") {
			rows = append(rows, []string{left.Draw(t, "left"), right.Draw(t, "right")})
		}
		table := &Table{Columns: []string{"a", "B"}, Now: time.Now}
		var b strings.Builder
		if err := table.Print(&b, true, rows); err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(strings.TrimSuffix(b.String(), "\n"), "\n") {
			begin := strings.IndexFunc(line, unicode.IsUpper)
			if at := textwrap.Width(line[:begin]); at != table.widths[0]+2 {
				t.Errorf("line %d: second column begins at %d, want %d:\n%s", i, at, table.widths[0]+2, b.String())
			}
		}
	})
}

func TestControlCharactersDoNotBreakRows(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := (&Table{Columns: []string{"A", "B"}}).Print(&out, true, [][]string{{"x\ny", "1\t2"}})
	if want := "A     B\nx\\ny  1\\t2\n"; err != nil || out.String() != want {
		t.Errorf("got %q, %v, want %q", out.String(), err, want)
	}
}
