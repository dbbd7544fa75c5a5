package wait

import "testing"

func TestWaitNamesTheConditionsThatThereAre(t *testing.T) {
	object := map[string]any{"status": map[string]any{"conditions": []any{
		map[string]any{"type": "Available"}, map[string]any{"type": "Progressing"},
	}}}
	for kind, want := range map[string]string{
		"Avail":     "has no condition Avail, but Available, Progressing",
		"available": "",
	} {
		if got := (condition{kind: kind, status: "True"}).lacking(object); got != want {
			t.Errorf("%s: %q, want %q", kind, got, want)
		}
	}
	if got := (condition{kind: "Ready"}).lacking(map[string]any{}); got != "" {
		t.Errorf("an object that has none yet %s", got)
	}
}

func TestWaitEndsWhereAConditionCannotCome(t *testing.T) {
	failed := `{"kind":"Job","status":{"conditions":[{"type":"FailureTarget","status":"True"},{"type":"Failed","status":"True","reason":"BackoffLimitExceeded","message":"3 Pods failed"}]}}`
	for name, tt := range map[string]struct{ kind, object, want string }{
		"a Job that has failed":         {"complete", failed, "it is Failed: BackoffLimitExceeded: 3 Pods failed"},
		"a Job that is complete":        {"Failed", `{"kind":"Job","status":{"conditions":[{"type":"Complete","status":"True"}]}}`, "it is Complete"},
		"a Job that goes on":            {"complete", `{"kind":"Job","status":{"conditions":[{"type":"Failed","status":"False"}]}}`, ""},
		"a Pod that has ended":          {"Ready", `{"kind":"Pod","status":{"phase":"Failed","reason":"Evicted"}}`, "it has ended as Failed: Evicted"},
		"a Pod that runs":               {"Ready", `{"kind":"Pod","status":{"phase":"Running"}}`, ""},
		"a Deployment that is stuck":    {"Available", `{"kind":"Deployment","status":{"conditions":[{"type":"Failed","status":"True"}]}}`, ""},
		"no object, but that all is in": {"Ready", ``, ""},
	} {
		if got := (condition{kind: tt.kind, status: "True"}).never([]byte(tt.object)); got != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}
