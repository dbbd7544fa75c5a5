package clierr

import "testing"

func TestReplaceSelfHint(t *testing.T) {
	for hint, want := range map[string]string{"see which machines are missing with \"skein status\"": "as root", "use a token of role view": "use a token of role view"} {
		if got := From(ReplaceSelfHint(&Failure{Message: "no leader", Hint: hint}, "skein status", "as root")); got.Hint != want || got.Message != "no leader" {
			t.Errorf("hint %q: got message %q and hint %q", hint, got.Message, got.Hint)
		}
	}
}
