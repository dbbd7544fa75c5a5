package providers

import "testing"

func FuzzTXT(f *testing.F) {
	for _, seed := range []string{"", "a b", `"a" "b\"`, `"\065\9999\`, "\x00é"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := unquoteTXT(quoteTXT(text)); got != text {
			t.Errorf("%q reads back as %q", text, got)
		}
		if got := unquoteTXT(text); len(got) > len(text) {
			t.Errorf("unquoteTXT(%q) = %q", text, got)
		}
	})
}
