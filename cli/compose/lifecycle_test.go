package compose

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/depgraph"
)

// convertWithImage converts a project in which every service has the given image.
func convertWithImage(t *testing.T, image Image, files map[string]string) (*Manifest, error) {
	t.Helper()
	return Convert(t.Context(), Options{
		Files: []string{filepath.Join(writeProject(t, files), "compose.yaml")},
		Inspect: func(_ context.Context, requests []ImageRequest) (map[string]*Image, error) {
			images := map[string]*Image{}
			for _, r := range requests {
				images[r.Service] = &image
			}
			return images, nil
		},
	})
}

func mustConvertWithImage(t *testing.T, image Image, text string) *Manifest {
	t.Helper()
	m, err := convertWithImage(t, image, map[string]string{"compose.yaml": text})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func templateAnnotation(m *Manifest, service, key string) any {
	return nestedObject(m.Workload(service).Fields, "spec", "template", "metadata", "annotations")[key]
}

func TestKindAndRestartPolicy(t *testing.T) {
	t.Parallel()
	m := mustConvertWithImage(t, Image{}, `
services:
  worker: {image: a, command: sh -c work, depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: a}
  once: {image: a, restart: "no"}
  server: {image: a, restart: "no", expose: ["80"]}
  limited: {image: a, restart: "on-failure:2"}
  swarm: {image: a, restart: always, deploy: {restart_policy: {condition: on-failure, max_attempts: 4}}}
  always: {image: a, restart: unless-stopped}
`)
	for service, want := range map[string][]any{
		"worker": {"Deployment", "on-failure"}, "migrate": {"Job", nil}, "once": {"Job", nil}, "server": {"Deployment", "no"},
		"limited": {"Deployment", "on-failure:2"}, "swarm": {"Deployment", "on-failure:4"}, "always": {"Deployment", nil},
	} {
		got := []any{m.Workload(service).Fields["kind"], templateAnnotation(m, service, restartAnnotation+service)}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", service, diff)
		}
	}
}

func TestDependenciesUseMergedHealthcheck(t *testing.T) {
	t.Parallel()
	image := Image{Healthcheck: &Healthcheck{Test: []string{"CMD", "true"}, Interval: time.Second, Timeout: time.Second, Retries: 50}}
	m := mustConvertWithImage(t, image, `
services:
  db: {image: a, healthcheck: {retries: 2, start_period: 1m}}
  cache: {image: a}
  vpn: {image: a, links: [cache]}
  app: {image: a, network_mode: "service:vpn", depends_on: {db: {condition: service_healthy, required: false}}}
`)
	want := []Dependency{
		{Service: "db", Edge: depgraph.Edge{On: "db", Container: "db", Condition: depgraph.Healthy, Optional: true, Timeout: 64 * time.Second, FromSidecar: true}},
		{Service: "cache", Edge: depgraph.Edge{On: "cache", Container: "cache", Condition: depgraph.Started, Restart: true}},
	}
	if diff := cmp.Diff(want, m.Dependencies("vpn")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	_, err := convertWithImage(t, image, map[string]string{"compose.yaml": `
services:
  db: {image: a, healthcheck: {disable: true}}
  app: {image: a, depends_on: {db: {condition: service_healthy}}}
`})
	if refused := (Refusals{}); !errors.As(err, &refused) {
		t.Errorf("waiting for a service without a health check: got %v, want a refusal", err)
	}
}

func TestJobVersion(t *testing.T) {
	t.Parallel()
	name := func(digest, sql, extra string) string {
		m, err := convertWithImage(t, Image{Digest: digest}, map[string]string{
			"compose.yaml": `services: {migrate: {image: a, restart: "no", volumes: ["./1.sql:/1.sql:ro"]` + extra + `}}`, "1.sql": sql,
		})
		if err != nil {
			t.Fatal(err)
		}
		return m.Workload("migrate").Name()
	}
	first := name("1", "one", "")
	if first != name("1", "one", ", mem_limit: 1g") {
		t.Error("changing a limit changed the Job's version")
	}
	for field, other := range map[string]string{"digest": name("2", "one", ""), "file": name("1", "two", ""), "command": name("1", "one", ", command: up")} {
		if other == first {
			t.Errorf("changing the %s did not change the Job's version", field)
		}
	}
}
