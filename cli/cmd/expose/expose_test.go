package expose

import (
	"encoding/json"
	"net"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestPublishedPortOwners(t *testing.T) {
	got, err := publishedPortOwners([]byte(`{"items":[
		{"metadata":{"name":"late","namespace":"shop","creationTimestamp":"2026-01-02T00:00:00Z","annotations":{"skein.dev/publish":"8080, 9000:api"}}},
		{"metadata":{"name":"plain","namespace":"shop","creationTimestamp":"2025-01-01T00:00:00Z"}},
		{"metadata":{"name":"web","namespace":"default","creationTimestamp":"2026-01-01T00:00:00Z","annotations":{"skein.dev/publish":"8080:http"}}}
	]}`))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"8080": "default/web", "9000": "shop/late"}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestCheckPortOwner(t *testing.T) {
	owners := map[string]string{"8080": "default/web"}
	if err := checkPortOwner(owners, "8080", "default/web2"); err == nil || !strings.Contains(err.Error(), "port 8080 on the lab host is already published by Service default/web") {
		t.Errorf("checkPortOwner(8080, default/web2) = %v, want an error for the port in use", err)
	}
	for host, self := range map[string]string{"8080": "default/web", "9090": "default/web2"} {
		if err := checkPortOwner(owners, host, self); err != nil {
			t.Errorf("checkPortOwner(%s, %s) = %v, want nil", host, self, err)
		}
	}
}

func TestIsTaken(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if !isTaken(port) {
		t.Errorf("port %s is reported as free while the test listens on it", port)
	}

	l.Close()
	if isTaken(port) {
		t.Errorf("port %s is reported as taken after the listener was closed", port)
	}
}

func TestServiceSelector(t *testing.T) {
	const selected = `"spec":{"selector":{"matchLabels":{"app":"web"}}}}`
	web := map[string]any{"app": "web"}
	for text, want := range map[string]map[string]any{
		`{"kind":"StatefulSet",` + selected:                                  web,
		`{"kind":"DaemonSet",` + selected:                                    web,
		`{"kind":"ReplicaSet",` + selected:                                   web,
		`{"kind":"ReplicationController","spec":{"selector":{"app":"web"}}}`: web,
		`{"kind":"Job","spec":{}}`:                                           {"batch.kubernetes.io/job-name": "x"},
		`{"kind":"PodDisruptionBudget",` + selected:                          nil,
	} {
		var object map[string]any
		if err := json.Unmarshal([]byte(text), &object); err != nil {
			t.Fatal(err)
		}
		if got, err := serviceSelector(&skeinv1.ObjectRef{Name: "x"}, object); !cmp.Equal(want, got) {
			t.Errorf("selector of %s = %v, %v, want %v", text, got, err, want)
		}
	}
}
