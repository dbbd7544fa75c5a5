package container

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestClip(t *testing.T) {
	for text, want := range map[string]string{
		"":                     "",
		" \n":                  "",
		"bye\n":                "bye",
		"a\xffb":               "a?b",
		"\x00\x00bye\x00\n":    "bye",
		"12345678901":          "2345678901",
		"12345678é9":           "2345678é9",
		"é23456789":            "é23456789",
		"é2345678901":          "2345678901",
		"two\nlines":           "two\nlines",
		"\x00\x00\x00\x00\x00": "",
	} {
		got := Clip([]byte(text), 10)
		if got != want {
			t.Errorf("Clip(%q) = %q, want %q", text, got, want)
		}
	}
	// A long input that is cut in the middle of a rune.
	if got := Clip([]byte(strings.Repeat("é", 9000)), 4095); !utf8.ValidString(got) || len(got) > 4095 {
		t.Errorf("Clip of a long input returned %d bytes with valid UTF-8 = %v, want at most 4095 bytes of valid UTF-8", len(got), utf8.ValidString(got))
	}
}
