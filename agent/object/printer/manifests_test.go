package printer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

// parseOne parses a manifest that contains one object.
func parseOne(t testing.TB, text string) *manifest.Manifest {
	t.Helper()
	list, err := manifest.Parse("test.yaml", []byte(text), "")
	if err != nil {
		t.Fatal(err)
	}
	if len(list) != 1 {
		t.Fatalf("got %d objects, want 1", len(list))
	}
	return &list[0]
}

// stored returns the row that creating a manifest's object would store, at version 5.
func stored(t testing.TB, text string) *state.Row {
	t.Helper()
	obj, err := parseOne(t, text).Create("uid-1", objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	return objecttest.Row(t, obj, 5)
}

func parseWhole(t *testing.T) *corev1.Pod {
	t.Helper()
	list, err := manifest.Parse("whole.yaml", []byte(objecttest.WholePod), "")
	if err != nil {
		t.Fatal(err)
	}
	return list[0].Object.(*corev1.Pod)
}

func serviceRows(t *testing.T) []*state.Row {
	t.Helper()
	var rows []*state.Row
	for _, text := range []string{
		objecttest.Service, objecttest.PlainService,
		"{apiVersion: v1, kind: Service, metadata: {name: peers}, spec: {clusterIP: None, selector: {app: db, tier: back}}}",
		"{apiVersion: v1, kind: Service, metadata: {name: away}, spec: {type: ExternalName, externalName: db.example.com}}",
	} {
		rows = append(rows, stored(t, text))
	}
	return rows
}

func policyRow(t *testing.T) *state.Row {
	t.Helper()
	return stored(t, objecttest.NetworkPolicy)
}
