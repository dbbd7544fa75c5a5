package loadbalancer

import "testing"

func FuzzParseConnection(f *testing.F) {
	syn := []byte{0x45, 0, 0, 40, 0, 0, 0, 0, 64, 6, 0, 0, 10, 64, 0, 1, 10, 96, 0, 7, 0x80, 0, 0, 80}
	if c := parseConnection(syn); c.src.String() != "10.64.0.1:32768" || c.dst.String() != "10.96.0.7:80" {
		f.Fatalf("got %v", c)
	}
	f.Add(syn)
	f.Add(syn[:22])
	f.Add(append([]byte{0x4f}, syn[1:]...))
	f.Fuzz(func(t *testing.T, packet []byte) {
		if c := parseConnection(packet); c.src.IsValid() != c.dst.IsValid() {
			t.Errorf("got %v", c)
		}
	})
}
