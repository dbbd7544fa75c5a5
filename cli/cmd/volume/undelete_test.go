package volume

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestLastDeleted(t *testing.T) {
	var volumes []deletedVolume
	err := json.Unmarshal([]byte(`[
		{"metadata": {"name": "v1", "annotations": {"skein.dev/kept-until": "2026-05-08T12:00:00Z"}}, "spec": {"claimRef": {"namespace": "a", "name": "data"}}},
		{"metadata": {"name": "v2", "annotations": {"skein.dev/kept-until": "2026-05-09T12:00:00Z"}},
		 "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "claimRef": {"namespace": "a", "name": "data"}}},
		{"metadata": {"name": "v3"}, "spec": {"claimRef": {"namespace": "a", "name": "data"}}},
		{"metadata": {"name": "v4", "annotations": {"skein.dev/kept-until": "2026-05-10T12:00:00Z"}}, "spec": {"claimRef": {"namespace": "b", "name": "data"}}}
	]`), &volumes)
	if err != nil {
		t.Fatal(err)
	}
	for volume, want := range map[string]string{"": "v2", "v1": "v1", "v3": "", "v4": ""} {
		got := ""
		if v := lastDeleted(volumes, "a", "data", volume); v != nil {
			got = v.Metadata.Name
		}
		if got != want {
			t.Errorf("lastDeleted with --volume %q = %q, want %q", volume, got, want)
		}
	}
	body, err := json.Marshal(lastDeleted(volumes, "a", "data", "").claim())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"volumeName":"v2"`, `"storage":"1Gi"`, `"storageClassName":"fast"`, `"namespace":"a"`} {
		if !strings.Contains(string(body), want) {
			t.Errorf("want %s in the claim's manifest, got %s", want, body)
		}
	}
}

// If a claim were recovered without its backup schedule, its backups would silently stop.
func TestUndeleteRestoresClaimSettings(t *testing.T) {
	for name, tt := range map[string]struct{ volume, want string }{
		"with settings": {
			`{"metadata":{"name":"pvc-1","annotations":{"skein.dev/claim":"{\"labels\":{\"app\":\"db\"},\"annotations\":{\"skein.dev/copies\":\"2\"}}"}},"spec":{"accessModes":["ReadWriteOncePod"],"claimRef":{"namespace":"shop","name":"data"}}}`,
			`{"annotations":{"skein.dev/copies":"2"},"labels":{"app":"db"},"name":"data","namespace":"shop"}`,
		},
		"without settings": {`{"metadata":{"name":"pvc-1"},"spec":{"claimRef":{"namespace":"shop","name":"data"}}}`, `{"name":"data","namespace":"shop"}`},
	} {
		var v deletedVolume
		if err := json.Unmarshal([]byte(tt.volume), &v); err != nil {
			t.Fatal(err)
		}
		if got, err := json.Marshal(v.claim()["metadata"]); err != nil || string(got) != tt.want {
			t.Errorf("%s: claim metadata = %s, %v; want %s", name, got, err, tt.want)
		}
	}
}
