package release

import (
	"maps"
	"strings"
	"testing"
)

func TestParseSums(t *testing.T) {
	t.Parallel()
	checksum := sum("a")
	want := map[string]string{"a.deb": checksum}

	for _, text := range []string{
		checksum + "  a.deb\n",
		checksum + " *./a.deb\r\n",
		strings.ToUpper(checksum) + "\ta.deb",
		"# a comment\n" + checksum + checksum + "  b.deb\n" + checksum + "  a.deb\n",
		"SHA256 (a.deb) = " + checksum,
		"SHA256(a.deb)= " + checksum,
		"SHA2-256(a.deb)= " + checksum,
	} {
		if got := parseSums([]byte(text)); !maps.Equal(got, want) {
			t.Errorf("parseSums(%q) = %v, want %v", text, got, want)
		}
	}
}

func FuzzParseSums(f *testing.F) {
	f.Add([]byte(sum("a") + " *a.deb\r\n"))
	f.Add([]byte("\ufeffSHA256 (a.deb) = " + sum("a")))
	f.Add([]byte("\xff\xfea\x00"))

	f.Fuzz(func(t *testing.T, text []byte) {
		for name, checksum := range parseSums(text) {
			if !checksumPattern.MatchString(checksum) {
				t.Errorf("parseSums(%q) has the invalid checksum %q for %q", text, checksum, name)
			}
		}
	})
}
