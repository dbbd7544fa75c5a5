package idn

import "testing"

func TestToASCII(t *testing.T) {
	for name, want := range map[string]string{
		"Shop.Example.COM.": "shop.example.com", "Bücher.example": "xn--bcher-kva.example", "*.bücher.example.": "*.xn--bcher-kva.example",
		"straße.example": "xn--strae-oqa.example", "例え。テスト": "xn--r8jz45g.xn--zckzah", "bü cher.example": "", "ü.*.example": "",
	} {
		if got, err := ToASCII(name); got != want || (err != nil) != (want == "") {
			t.Errorf("ToASCII(%q) = %q, %v; want %q", name, got, err, want)
		}
	}
}
