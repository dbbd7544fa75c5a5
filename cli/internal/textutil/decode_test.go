package textutil

import "testing"

func TestDecode(t *testing.T) {
	for name, tt := range map[string]struct{ data, want string }{
		"empty":                 {"", ""},
		"one byte":              {"a", "a"},
		"UTF-8":                 {"grün", "grün"},
		"UTF-8 with a mark":     {"\ufeffgrün", "grün"},
		"little-endian UTF-16":  {"\xff\xfea\x00\xfc\x00", "aü"},
		"big-endian UTF-16":     {"\xfe\xff\x00a\x00\xfc", "aü"},
		"truncated UTF-16":      {"\xff\xfea\x00b", "a\ufffd"},
		"UTF-16 without a mark": {"a\x00b\x00", "a\x00b\x00"},
		"Latin-1":               {"gr\xfcn", "gr\xfcn"},
		"Latin-1 after a mark":  {"\ufeffgr\xfcn", "gr\xfcn"},
	} {
		if got := string(Decode([]byte(tt.data))); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
