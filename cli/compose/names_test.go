package compose

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOldClusterGetsHeadlessServices(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "compose.yaml")
	const text = "services:\n  db:\n    image: db\n    hostname: db.example.com\n    healthcheck: {test: [CMD, a]}\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	old := func(context.Context, []ImageRequest) (map[string]*Image, error) { return nil, ErrOldCluster }
	got := convertToText(t, Options{Files: []string{file}, Name: "shop", Inspect: old})
	for _, want := range []string{"clusterIP: None", "publishNotReadyAddresses: true", "address changes when it restarts", "compose.yaml:4: hostname is ignored"} {
		if !strings.Contains(got, want) {
			t.Errorf("output does not contain %q:\n%s", want, got)
		}
	}
	for _, annotation := range []string{allPortsAnnotation, networksAnnotation, hostnameAnnotation} {
		if strings.Contains(got, annotation) {
			t.Errorf("output contains %s, which an old cluster does not support", annotation)
		}
	}
}

func TestWorkloadOfService(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"web": "web", "web-ports": "web-ports", "web-published": "web", "web-published-ports": "web", "web-ephemeral": "web",
		"svc-2fauth": "2fauth", "svc-2fauth-published": "2fauth", "svc-web": "svc-web",
	} {
		if got := workloadOfService(name); got != want {
			t.Errorf("workloadOfService(%q) = %q, want %q", name, got, want)
		}
	}
}
