package textwrap

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestWrap(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, text, want string }{
		{"short lines", "a  b \n\nc\n", "a  b \n\nc\n"},
		{
			"prose", "  node n2 has been unreachable for three minutes",
			"  node n2 has been unreachable for three\n    minutes",
		},
		{
			"table", "Status:  waiting for a node that has enough memory",
			"Status:  waiting for a node that has\n         enough memory",
		},
		{
			"word wider than the last column", "FATAL 1:  cannot create /var/run/postgresql/5432/file.lock right now",
			"FATAL 1:  cannot create\n  /var/run/postgresql/5432/file.lock\n  right now",
		},
		{
			"quoted command", `hint: check the node with "skein explain node/n2".`,
			"hint: check the node with\n  \"skein explain node/n2\".",
		},
		{
			"unquoted command", "To fix it, run: ufw route allow from 10.96.0.0/16 to 10.96.0.0/16",
			"To fix it, run:\nufw route allow from 10.96.0.0/16 to 10.96.0.0/16",
		},
		{
			"prose that starts like a command", "skein get: list the objects of one or more kinds",
			"skein get: list the objects of one or\n  more kinds",
		},
		{"long word", "digest " + strings.Repeat("f", 64), "digest\n" + strings.Repeat("f", 64)},
		{
			"wide characters", strings.Repeat("日本語 ", 6) + "x",
			strings.Repeat("日本語 ", 4) + "日本語\n  日本語 x",
		},
	}
	for _, tt := range tests {
		if got := Wrap(tt.text, 40); got != tt.want {
			t.Errorf("%s: got\n%s\nwant\n%s", tt.name, got, tt.want)
		}
	}
}

func TestWriter(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"one two three\n":       "one two\nthree\n",
		"one two three? ":       "one two three? ",
		"\r\x1b[2Kone two 33\n": "\r\x1b[2Kone two 33\n",
	} {
		var b strings.Builder
		n, err := fmt.Fprint(Writer{&b, func() int { return 8 }}, text)
		if b.String() != want || n != len(text) || err != nil {
			t.Errorf("Write(%q) = %d, %v and wrote %q; want %q", text, n, err, &b, want)
		}
	}
}

// FuzzWrap checks that wrapping changes only the spaces between words.
func FuzzWrap(f *testing.F) {
	f.Add(`  a  b "c d"e" f: skein g`, uint8(5))
	f.Fuzz(func(t *testing.T, text string, columns uint8) {
		for _, got := range []string{Wrap(text, int(columns)), Fill(text, int(columns))} {
			if !slices.Equal(strings.Fields(got), strings.Fields(text)) {
				t.Errorf("wrapping %q at %d changed its words: %q", text, columns, got)
			}
		}
	})
}
