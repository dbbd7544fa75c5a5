package depgraph

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParse(t *testing.T) {
	want := []Edge{{On: "cache", Condition: Healthy}, {On: "db", Condition: Healthy, Restart: true}}
	if diff := cmp.Diff(want, Parse("cache,,db:restart")); diff != "" {
		t.Error(diff)
	}
}

func TestUpstreamEndsAtCycle(t *testing.T) {
	g := Graph{"web": Parse("api,db"), "api": Parse("db,cache"), "db": Parse("web"), "proxy": Parse("web")}
	if diff := cmp.Diff([]string{"api", "db", "cache"}, g.Upstream("web")); diff != "" {
		t.Error(diff)
	}
}

func TestRestartedWith(t *testing.T) {
	g := Graph{"web": Parse("db,db:restart"), "api": Parse("db:restart"), "cron": Parse("db,api:restart")}
	if diff := cmp.Diff([]string{"api", "web"}, g.RestartedWith("db")); diff != "" {
		t.Error(diff)
	}
}

func TestDepths(t *testing.T) {
	for name, tt := range map[string]struct {
		graph Graph
		want  map[string]int
	}{
		"longest chain":    {Graph{"a": Parse("b,c"), "b": Parse("c"), "c": nil}, map[string]int{"a": 2, "b": 1, "c": 0}},
		"unknown workload": {Graph{"a": Parse("b")}, map[string]int{"a": 0}},
		"self":             {Graph{"a": Parse("a")}, map[string]int{"a": 0}},
		"cycle":            {Graph{"a": Parse("b"), "b": Parse("a")}, map[string]int{"a": 1, "b": 0}},
		"sidecar yields":   {Graph{"a": {{On: "b", FromSidecar: true}}, "b": Parse("a")}, map[string]int{"a": 0, "b": 1}},
	} {
		if diff := cmp.Diff(tt.want, tt.graph.Depths()); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestCycle(t *testing.T) {
	for name, tt := range map[string]struct {
		graph Graph
		want  []string
	}{
		"diamond":        {Graph{"a": Parse("b,c"), "b": Parse("d"), "c": Parse("d")}, nil},
		"self":           {Graph{"a": Parse("a")}, []string{"a", "a"}},
		"behind a chain": {Graph{"a": Parse("b"), "b": Parse("x,c"), "c": Parse("b")}, []string{"b", "c", "b"}},
	} {
		if diff := cmp.Diff(tt.want, tt.graph.Cycle()); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}
