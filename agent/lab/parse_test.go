package lab

import (
	"testing"
)

func TestParsePercent(t *testing.T) {
	for text, want := range map[string]float64{"5%": 0.05, "0": 0, "100%": 1, "0.5%": 0.005, "-1%": -1, "101%": -1, "NaN": -1, "many": -1, "": -1} {
		got, err := parsePercent(text)
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("parsePercent(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestUnescape(t *testing.T) {
	for in, want := range map[string]string{`/a\040b`: "/a b", `/a\134`: `/a\`, `/a\9`: `/a\9`, `/a\`: `/a\`, "": ""} {
		if got := unescape(in); got != want {
			t.Errorf("unescape(%q) = %q, want %q", in, got, want)
		}
	}
}

func FuzzParseFirewalls(f *testing.F) {
	for _, seed := range []string{"ufw", "none", "docker,ufw,firewalld", "", "ufw,", "ufw,none"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseFirewalls(text)
		if err != nil {
			return
		}
		if (got == Firewalls{}) != (text == "none") {
			t.Errorf("parseFirewalls(%q) = %v, want an empty set only for \"none\"", text, got)
		}
		if again, err := parseFirewalls(got.String()); err != nil || again != got {
			t.Errorf("parseFirewalls(%q) = %v, %v; want the same set", got, again, err)
		}
	})
}

func TestParseMTU(t *testing.T) {
	for text, want := range map[string]int{"off": 0, "576": 576, "1500": 1500, "575": -1, "1501": -1, "0": -1, "1k": -1, "": -1} {
		got, err := parseMTU(text)
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("parseMTU(%q) = %d, want %d", text, got, want)
		}
	}
}
