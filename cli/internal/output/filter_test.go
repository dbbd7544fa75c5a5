package output

import (
	"strings"
	"testing"
)

func TestFilterKeepsOnlyColors(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"größe\t日本\r\n":                             "größe\t日本\r\n",
		"\x1b[1;38;5;196mred\x1b[m":                 "\x1b[1;38;5;196mred\x1b[m",
		"\x1b[8mleft on":                            "\x1b[8mleft on\x1b[0m",
		"a\x1b[2J\x1b[1A\x1b[6n\x1b[?1049hb":        "ab",
		"a\x1b[>4;2mb":                              "ab",
		"a\x1b]52;c;aGk=\ab":                        "ab",
		"\x1b]8;;http://x\x1b\\link\x1b]8;;\x1b\\":  "link",
		"a\x1bP$q\x1b\\\x1bc\x1b(0b":                "ab",
		"a\x1b]0;unterminated\nb":                   "a\nb",
		"a\x1b\x1b[2Jb":                             "ab",
		"10%\r20%\b\a\x00\x7f":                      "10% 20%",
		"a\u009b2J\x9b2J":                           "a2J\ufffd2J",
		"a\x1b[" + strings.Repeat("1;", 100) + "mb": "ab",
	} {
		for _, size := range []int{1, len(text)} {
			var out strings.Builder
			f := NewFilter(&out)
			for i := 0; i < len(text); i += size {
				if n, err := f.Write([]byte(text[i : i+size])); n != size || err != nil {
					t.Fatalf("Write() = %d, %v", n, err)
				}
			}

			f.Reset()
			if out.String() != want {
				t.Errorf("%q in writes of %d bytes = %q, want %q", text, size, out.String(), want)
			}
		}
	}
}
