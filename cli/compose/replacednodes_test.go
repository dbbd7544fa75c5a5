package compose

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/inplace"
)

const constrainedProject = `
name: shop
services:
  db: {image: db, volumes: [./data:/data], deploy: {placement: {constraints: [node.hostname == lost]}}}
  migrate: {image: db, deploy: {placement: {constraints: [node.hostname == lost]}}}
  web:
    image: web
    depends_on:
      db: {condition: service_started, restart: true}
      migrate: {condition: service_completed_successfully}
`

// A restore renames the node in the stored objects. An apply must produce the same ones.
func TestReplacedNodeChangesOnlyTheSelectors(t *testing.T) {
	encode := func(request *InPlace, stored Stored) string {
		m, err := convertPlaced(t, constrainedProject, request, stored, "data/file")
		if err != nil {
			t.Fatal(err)
		}
		documents, err := m.Documents()
		if err != nil {
			t.Fatal(err)
		}

		var text strings.Builder
		for _, d := range documents {
			if d.Object != "namespace/shop" { // it names the temporary directory
				text.Write(d.Text)
			}
		}
		return text.String()
	}

	before := encode(&InPlace{Node: "lost", Directory: "/srv/shop", Home: "/home/ana"}, Stored{})
	restored := &inplace.Placement{Spec: inplace.Spec{Node: "fresh", Directory: "/srv/shop", Home: "/home/ana"}}
	after := encode(&InPlace{Node: "fresh"}, Stored{Placement: restored, ReplacedNodes: map[string]string{"lost": "fresh"}})
	if diff := cmp.Diff(strings.ReplaceAll(before, "lost", "fresh"), after); diff != "" {
		t.Errorf("(-restored +applied):\n%s", diff)
	}
}
