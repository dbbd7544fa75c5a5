package store

import (
	"fmt"
	"strings"
	"testing"

	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestListSystemPriorityClasses(t *testing.T) {
	s := newStore()
	apply(t, s, "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}")
	k, _ := object.Lookup("pc")
	all := func(row *state.Row) *state.Row { return row }
	values := map[string]int32{}
	rows, _ := s.List(k, "", "", all)
	for _, row := range rows {
		c, err := object.Decode[schedulingv1.PriorityClass](row)
		if err != nil {
			t.Fatal(err)
		}
		values[c.Name] = c.Value
	}
	if len(values) != 3 || values["high"] != 10 || values["system-cluster-critical"] != 2000000000 || values["system-node-critical"] != 2000001000 {
		t.Errorf("List() = %v, want high and the two system classes", values)
	}

	rows, _ = s.List(k, "", "system-node-critical", all)
	if len(rows) != 1 || rows[0].Key.Name != "system-node-critical" {
		t.Errorf("List() by name = %v, want only system-node-critical", rows)
	}
}

func TestApplySystemPriorityClasses(t *testing.T) {
	s := newStore()
	listed, err := printer.Document(lookup.SystemClasses(""), skeinv1.Format_FORMAT_YAML, true)
	if err != nil {
		t.Fatal(err)
	}
	done, err := s.Apply(t.Context(), admin, manifests(t, string(listed)), ApplyOptions{})
	if err != nil || len(done.Results) != 2 || done.Results[0].Action != manifest.Unchanged || len(s.state().List(object.KindPriorityClass, "", "")) > 0 {
		t.Errorf("Apply() = %+v, %v; want both unchanged, and nothing stored", done, err)
	}
	changed := strings.Replace(string(listed), "2000001000", "5", 1)
	if _, _, _, err := manifest.ParseApplied(t.Context(), "pc.yaml", []byte(changed), DefaultNamespace, nil); err == nil {
		t.Error("a system class with a different value was accepted")
	}
}

func TestMultipleDefaultPriorityClasses(t *testing.T) {
	s := newStore()
	for _, tt := range []struct {
		name  string
		value int
		want  string
	}{
		{"usual", 10, ""},
		{"high", 20, "priorityclass/high: usual also sets globalDefault; Pods without a class get the default class with " +
			"the lowest value: usual (10)"},
		{"low", 5, "priorityclass/low: usual also sets globalDefault; Pods without a class get the default class with " +
			"the lowest value: low (5)"},
	} {
		text := fmt.Sprintf("{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: %s}, value: %d, globalDefault: true}", tt.name, tt.value)
		done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(done.Results[0].Warnings, "\n"); got != tt.want {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}
