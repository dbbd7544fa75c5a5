package moveout

import (
	"fmt"
	"testing"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestSelection(t *testing.T) {
	t.Parallel()
	inv := &inventory{
		exists:  map[string]bool{"native": true, "alone": true, "default": false},
		records: map[string]*dockerproject.Project{},
		networks: map[string][]string{
			"proxy": {"web"}, "shop": {"web", "db"}, "native": {"db"}, "notes": {"notes"}, "alone": {"alone"}, "a": {"web"}, "b": {"web"},
		},
	}
	for namespace, spec := range map[string]dockerproject.Spec{
		"proxy": {Phase: dockerproject.Moved}, "shop": {Phase: dockerproject.OutPreparing}, "notes": {Phase: dockerproject.Moved},
		"back": {Phase: dockerproject.Returned}, "far": {Phase: dockerproject.Moved, Node: "n2"},
		"a": {Phase: dockerproject.OutWriting, Group: []string{"a", "b", "deleted"}}, "b": {Phase: dockerproject.OutWriting, Group: []string{"a", "b"}},
	} {
		inv.exists[namespace] = true
		inv.records[namespace] = &dockerproject.Project{Namespace: namespace, Spec: spec}
	}

	for project, want := range map[string]string{
		"":        "[[a b] [notes] [native proxy shop]] [back]",
		"proxy":   "[[native proxy shop]] []",
		"alone":   "[[alone]] []",
		"b":       "[[a b]] []",
		"far":     "[[far]] []",
		"back":    "[] [back]",
		"default": "[] []",
	} {
		if got := fmt.Sprint(inv.groups(project, "")); got != want {
			t.Errorf("groups(%q) = %s, want %s", project, got, want)
		}
	}
}

func TestProxyOnTheHostsNetworkMovesWithItsSites(t *testing.T) {
	t.Parallel()
	inv := &inventory{
		exists:   map[string]bool{"proxy": true, "shop": true, "blog": true, "down": true, "other": true},
		networks: map[string][]string{"proxy": nil, "shop": {"shop"}, "blog": {"blog"}, "other": {"other"}},
		visible:  map[string][]string{"proxy": {"blog", "down", "proxy", "shop"}},
	}

	for project, want := range map[string]string{
		"proxy": "[[blog proxy shop]] []",
		"shop":  "[[blog proxy shop]] []",
		"down":  "[[down]] []",
		"other": "[[other]] []",
	} {
		if got := fmt.Sprint(inv.groups(project, "")); got != want {
			t.Errorf("groups(%q) = %s, want %s", project, got, want)
		}
	}
}
