package agenttest

import (
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

func TestReleasedManagersConvert(t *testing.T) {
	t.Parallel()
	for _, r := range []release{release4, release11, release12, release13, release14, release15, release16} {
		root := t.TempDir()
		converted := 0
		r.unpack(t, root)
		for _, row := range readReleased(t, filepath.Join(root, "n1")).Store.List(state.AllKinds, "", "") {
			old, next := objecttest.Decode(t, row), objecttest.Decode(t, row)
			if len(old.GetManagedFields()) == 0 {
				continue
			}
			converted++
			if err := migrate.Objects([]object.Object{next}); err != nil {
				t.Fatal(err)
			}
			if err := managedfields.ValidateManagedFields(next.GetManagedFields()); err != nil {
				t.Errorf("%s: %s: %v", r, row.Key, err)
			}
			for _, e := range next.GetManagedFields() {
				if e.Operation == metav1.ManagedFieldsOperationApply && e.Manager != object.ManagerApply {
					t.Errorf("%s: %s still has the applier %q", r, row.Key, e.Manager)
				}
			}
			want, _ := object.LastChanged(old)
			if got, _ := object.LastChanged(next); got != want {
				t.Errorf("%s: %s was last changed by %q, want %q", r, row.Key, got, want)
			}
		}
		if converted == 0 {
			t.Errorf("%s: no object has managedFields", r)
		}
	}
}
