package composenet

import (
	"slices"
	"testing"
)

func TestInvalidLoopbackPortsAreOmitted(t *testing.T) {
	const valid = "127.0.0.1:8080=80/TCP,127.0.0.2:53=53/UDP"
	const invalid = ",192.0.2.1:80=80/TCP,[::1]:80=80/TCP,127.0.0.1:0=80/TCP,127.0.0.1:80=70000/TCP,127.0.0.1:80=80/SCTP,"
	if got := FormatLoopbackPorts(ParseLoopbackPorts(valid + invalid)); got != valid {
		t.Errorf("ports = %s, want %s", got, valid)
	}
}

func FuzzParseLoopbackPorts(f *testing.F) {
	f.Add("127.0.0.1:8080=80/TCP,127.0.0.1:53=53/UDP")
	f.Fuzz(func(t *testing.T, text string) {
		list := ParseLoopbackPorts(text)
		if again := ParseLoopbackPorts(FormatLoopbackPorts(list)); !slices.Equal(list, again) {
			t.Errorf("%v became %v", list, again)
		}
	})
}
