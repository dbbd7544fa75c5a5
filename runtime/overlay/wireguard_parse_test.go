package overlay

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestParseWGConfig(t *testing.T) {
	const text = `private_key=0000000000000000000000000000000000000000000000000000000000000040
listen_port=51820
public_key=00000000000000000000000000000000000000000000000000000000000000aa
preshared_key=0000000000000000000000000000000000000000000000000000000000000000
protocol_version=1
endpoint=192.0.2.1:51820
last_handshake_time_sec=0
allowed_ip=10.64.2.0/24
allowed_ip=10.64.1.0/24
public_key=00000000000000000000000000000000000000000000000000000000000000bb
allowed_ip=10.64.3.0/24
`
	w, err := parseWGConfig(text)
	if err != nil {
		t.Fatal(err)
	}
	want := &wgDevice{private: key{31: 0x40}, port: 51820, peers: map[key]wgPeer{
		{31: 0xaa}: {netip.MustParseAddrPort("192.0.2.1:51820"), []netip.Prefix{netip.MustParsePrefix("10.64.1.0/24"), netip.MustParsePrefix("10.64.2.0/24")}},
		{31: 0xbb}: {allowed: []netip.Prefix{netip.MustParsePrefix("10.64.3.0/24")}},
	}}
	if got := fmt.Sprint(w); got != fmt.Sprint(want) {
		t.Errorf("got %s, want %v", got, want)
	}
	for _, bad := range []string{"private_key=zz", "listen_port=70000", "public_key=aa", "public_key=" + strings.Repeat("00", 32) + "\nendpoint=nowhere", "allowed_ip=10.0.0.0"} {
		if _, err := parseWGConfig(bad + "\n"); err == nil {
			t.Errorf("parseWGConfig(%q) succeeded, want an error", bad)
		}
	}
}
