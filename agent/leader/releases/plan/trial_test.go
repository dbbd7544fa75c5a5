package plan

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/depgraph"
)

func TestSiteStopsBeforeUndeclaredDatabase(t *testing.T) {
	graph := depgraph.Graph{"exporter": {{On: "web"}}, "web": nil, "db": nil, "worker": nil}
	baseline := release.Inspection{
		Ports: map[string][]int32{"web": {80}, "db": {3306}, "exporter": {9117}},
		Pages: []release.Page{{Service: "web", Status: 200}},
	}

	running := []string{"db", "exporter", "web", "worker"}
	for _, want := range []string{"[db web]", "[db]", "[]"} {
		needed := StillNeeded(running, graph, baseline)
		running = slices.DeleteFunc(running, func(service string) bool { return !needed[service] })
		if fmt.Sprint(running) != want {
			t.Fatalf("%v keep running, want %s", running, want)
		}
	}
}
