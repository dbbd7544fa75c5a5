package wait

import "testing"

func TestMissingCondition(t *testing.T) {
	object := map[string]any{"status": map[string]any{"conditions": []any{
		map[string]any{"type": "Available"}, map[string]any{"type": "Progressing"},
	}}}
	for kind, want := range map[string]string{
		"Avail":     "has no condition Avail (it has Available, Progressing)",
		"available": "",
	} {
		if got := (condition{kind: kind, status: "True"}).missingCondition(object); got != want {
			t.Errorf("%s: got %q, want %q", kind, got, want)
		}
	}
	if got := (condition{kind: "Ready"}).missingCondition(map[string]any{}); got != "" {
		t.Errorf("object without conditions: got %q, want no message", got)
	}
}

func TestUnreachableReason(t *testing.T) {
	failed := `{"kind":"Job","status":{"conditions":[{"type":"FailureTarget","status":"True"},{"type":"Failed","status":"True","reason":"BackoffLimitExceeded","message":"3 Pods failed"}]}}`
	for name, tt := range map[string]struct{ kind, object, want string }{
		"failed Job":       {"complete", failed, "it is Failed: BackoffLimitExceeded: 3 Pods failed"},
		"complete Job":     {"Failed", `{"kind":"Job","status":{"conditions":[{"type":"Complete","status":"True"}]}}`, "it is Complete"},
		"running Job":      {"complete", `{"kind":"Job","status":{"conditions":[{"type":"Failed","status":"False"}]}}`, ""},
		"failed Pod":       {"Ready", `{"kind":"Pod","status":{"phase":"Failed","reason":"Evicted"}}`, "it finished with phase Failed: Evicted"},
		"running Pod":      {"Ready", `{"kind":"Pod","status":{"phase":"Running"}}`, ""},
		"stuck Deployment": {"Available", `{"kind":"Deployment","status":{"conditions":[{"type":"Failed","status":"True"}]}}`, ""},
		"sync marker":      {"Ready", ``, ""},
	} {
		if got := (condition{kind: tt.kind, status: "True"}).unreachableReason([]byte(tt.object)); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
