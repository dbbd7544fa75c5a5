//go:build lab

package labtest

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
)

var raftTerm = regexp.MustCompile(`(?m)^skein_raft_term(?:\{.*\})? (\S+)$`)

// largeDefinition returns a CustomResourceDefinition of about 650 KB, the size of Kyverno's largest.
func largeDefinition(n int) string {
	properties := make([]string, 2500)
	for i := range properties {
		properties[i] = fmt.Sprintf(`"field%d": {"type": "string", "description": %q}`, i, strings.Repeat("text ", 43))
	}
	return fmt.Sprintf(`{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "widgets.g%d.example.test"},
"spec": {"group": "g%[1]d.example.test", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema":
{"type": "object", "properties": {"spec": {"type": "object", "properties": {%s}}}}}}]}}`, n, strings.Join(properties, ", "))
}

func TestLargeDefinitionsCauseNoElection(t *testing.T) {
	const count = 64
	l := startLab(t, 3)
	metrics := l.scraper("metrics")
	term := func() string {
		code, text := metrics.get("10.213.0.2:7373", "/metrics/cluster")
		match := raftTerm.FindStringSubmatch(text)
		if match == nil {
			t.Fatalf("GET /metrics/cluster: got status %d and no Raft term", code)
		}
		return match[1]
	}
	before := term()
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() {
			if got := l.tryApply(largeDefinition(i)); got.code != 0 {
				t.Errorf("definition %d: exit code %d, want 0\n%s", i, got.code, got.err)
			}
		})
	}
	wg.Wait()
	if got := strings.Count(l.skein("get", "crds", "-o", "name"), ".example.test"); got != count {
		t.Errorf("got %d definitions, want %d", got, count)
	}
	if after := term(); after != before {
		t.Errorf("the Raft term changed from %s to %s", before, after)
	}
}
