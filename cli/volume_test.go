package cli

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestTheVolumeThatWasDeletedLastComesBack(t *testing.T) {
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
			t.Errorf("--volume %q finds %q, want %q", volume, got, want)
		}
	}
	body, err := json.Marshal(lastDeleted(volumes, "a", "data", "").claim())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"volumeName":"v2"`, `"storage":"1Gi"`, `"storageClassName":"fast"`, `"namespace":"a"`} {
		if !strings.Contains(string(body), want) {
			t.Errorf("%s is not in %s", want, body)
		}
	}
}
