package plan

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

func TestStopOrder(t *testing.T) {
	for name, tt := range map[string]struct {
		order StopOrder
		want  []string // the services that keep running after each step
	}{
		"a site stops before an undeclared database": {
			order: StopOrder{
				graph: depgraph.Graph{"exporter": {{On: "web"}}, "web": nil, "db": nil, "worker": nil},
				baseline: release.Inspection{
					Ports: map[string][]int32{"web": {80}, "db": {3306}, "exporter": {9117}},
					Pages: []release.Page{{Service: "web", Status: 200}},
				},
			},
			want: []string{"[db web]", "[db]", "[]"},
		},
		"services with data stop last": {
			order: StopOrder{
				graph:    depgraph.Graph{"queue": nil, "thumbnails": nil, "worker": nil},
				baseline: release.Inspection{Ports: map[string][]int32{"queue": {6379}}},
				hasData:  map[string]bool{"queue": true, "thumbnails": true},
			},
			want: []string{"[queue thumbnails]", "[queue]", "[]"},
		},
		"depends_on takes precedence": {
			order: StopOrder{
				graph:   depgraph.Graph{"db": {{On: "vault"}}, "vault": nil, "worker": nil},
				hasData: map[string]bool{"db": true},
			},
			want: []string{"[db vault]", "[vault]", "[]"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			running := slices.Sorted(maps.Keys(tt.order.graph))
			for _, want := range tt.want {
				needed := tt.order.StillNeeded(running)
				running = slices.DeleteFunc(running, func(service string) bool { return !needed[service] })
				if fmt.Sprint(running) != want {
					t.Fatalf("%v keep running, want %s", running, want)
				}
			}
		})
	}
}
