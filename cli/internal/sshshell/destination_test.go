package sshshell

import (
	"strings"
	"testing"
)

func TestParseDestination(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"web_1":                      "-- web_1",
		"root@192.0.2.1":             "-l root -- 192.0.2.1",
		"ssh://me@corp@a.example:22": "-l me@corp -p 22 -- a.example",
		"[2001:db8::1]:2222":         "-p 2222 -- 2001:db8::1",
	} {
		if d, err := ParseDestination(text); err != nil || strings.Join(d.Args(), " ") != want {
			t.Errorf("ParseDestination(%q) = %q, %v, want %q", text, d.Args(), err, want)
		}
	}
	for _, text := range []string{"", "-oProxyCommand=x", "root@-a", "-l@a", "a;b", "$(id)", "`id`@a", "a b", "a\n", "a%h", "a:0", "a:65536", "root@"} {
		if d, err := ParseDestination(text); err == nil {
			t.Errorf("ParseDestination(%q) = %+v, want an error", text, d)
		}
	}
}
