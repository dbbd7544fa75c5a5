package apiservers

import (
	"net/url"
	"slices"
	"testing"
)

func TestClean(t *testing.T) {
	got := Clean([]string{
		"", "192.0.2.1:7373", "192.0.2.1:7373", "192.0.2.2", "[2001:db8::1]:7373", "n1.example.com:443",
		"a@b:1", "a/b:1", "a:0", "a:65536", "0.0.0.0:1", "a\r\nb:1", "[a]:1",
	})
	if want := []string{"192.0.2.1:7373", "[2001:db8::1]:7373", "n1.example.com:443"}; !slices.Equal(got, want) {
		t.Errorf("Clean() = %q, want %q", got, want)
	}
}

// An accepted address is a URL's host and nothing more.
func FuzzClean(f *testing.F) {
	f.Add("192.0.2.1:7373")
	f.Add("[::1]:1")
	f.Add("user@host:1/path")
	f.Fuzz(func(t *testing.T, text string) {
		for _, address := range Clean([]string{text}) {
			if u, err := url.Parse("https://" + address); err != nil || u.Host != address {
				t.Errorf("Clean accepted %q, which parses as %v, %v", address, u, err)
			}
		}
	})
}
