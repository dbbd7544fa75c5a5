package clierr

import "testing"

func TestReplaceSelfHint(t *testing.T) {
	for hint, want := range map[string]string{`run "skein status" to see which nodes are down`: "as root", "use a token with the view role": "use a token with the view role"} {
		if got := From(ReplaceSelfHint(&Failure{Message: "no leader", Hint: hint}, "skein status", "as root")); got.Hint != want || got.Message != "no leader" {
			t.Errorf("hint %q: got message %q and hint %q, want the original message and hint %q", hint, got.Message, got.Hint, want)
		}
	}
}
