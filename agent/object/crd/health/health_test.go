package health

import "testing"

func TestSummary(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, status, want string }{
		{"no status", `null`, ""},
		{"a status that is text", `"fine"`, ""},
		{"conditions that are a map", `{"conditions":{"Ready":"False"}}`, ""},
		{"an unknown type", `{"conditions":[{"type":"Issuing","status":"False"}]}`, ""},
		{"an unknown state", `{"conditions":[{"type":"Ready","status":"Unknown"}]}`, ""},
		{"ready", `{"conditions":[{"type":"Degraded","status":"False"},{"type":"Ready","status":"True"}]}`, "Ready"},
		{"ready but degraded", `{"conditions":[{"type":"Ready","status":"True"},{"type":"Degraded","status":"True"}]}`, "Degraded"},
		{"two failures", `{"conditions":[{"type":"Synced","status":"False"},{"type":"Ready","status":"False"}]}`, "not Ready"},
		{"a malformed entry", `{"conditions":[7,{"type":"Ready","status":"False","reason":3}]}`, "not Ready"},
	} {
		got := ""
		if c := Read([]byte(`{"status":` + tt.status + `}`)).Summary(); c != nil {
			got = c.State()
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
