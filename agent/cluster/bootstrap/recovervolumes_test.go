package bootstrap

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestPrintWaitingVolumes(t *testing.T) {
	const (
		failover = "skein volume failover data -n shop --node-is-off"
		force    = failover + " --force"
		restore  = "skein volume restore data FILE -n shop --replace --node-is-off"
	)
	mirrored := func(primary, mirror string, inSync bool) storage.VolumeState {
		record := mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: primary}, mirrorstate.Member{Image: "b", Node: mirror})
		record.Members[1].InSync = inSync
		return storage.VolumeState{Mirror: &storage.MirrorState{Record: record}}
	}
	replicated := storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n1", At: time.Unix(1, 0)}}}

	// n1 and n4 are up, n2 and n3 are lost, and n5 was removed.
	for name, tt := range map[string]struct {
		owner          string
		state          storage.VolumeState
		nodes, command string
	}{
		"mirror is lost":           {"n1", mirrored("n1", "n2", true), "n2", force},
		"mirror was removed":       {"n1", mirrored("n1", "n5", true), "n5", force},
		"primary is lost":          {"n2", mirrored("n2", "n1", true), "n2", force},
		"all copies are lost":      {"n2", mirrored("n2", "n3", true), "n2 and n3", restore},
		"only a new mirror is up":  {"n2", mirrored("n2", "n1", false), "n2", restore},
		"stale mirror is lost":     {"n1", mirrored("n1", "n2", false), "", ""},
		"all copies are up":        {"n1", mirrored("n1", "n4", true), "", ""},
		"directory with a replica": {"n2", replicated, "n2", failover},
		"directory without one":    {"n2", storage.VolumeState{}, "n2", restore},
		"directory is up":          {"n4", replicated, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "shop", UID: "c"}}
			v := storage.ProvisionedVolume{Claim: claim, Node: tt.owner, UID: "v"}.Object()
			storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: tt.state.Mirror != nil})
			storage.BindClaim(claim, v)
			tt.state.Name = v.Name
			tt.state.UID = "s"
			tt.state.VolumeUID = v.UID

			objects := []object.Object{v, &tt.state}
			for _, node := range []string{"n1", "n2", "n3", "n4"} {
				objects = append(objects, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node, UID: "u"}})
			}
			txn := &logv1.Txn{}
			for _, obj := range objects {
				op, err := object.Put(obj, object.AnyVersion)
				if err != nil {
					t.Fatal(err)
				}
				txn.Ops = append(txn.Ops, op)
			}
			store := state.New()
			if err := store.Apply(1, txn); err != nil {
				t.Fatal(err)
			}

			var out strings.Builder
			printWaitingVolumes(&out, store, []string{"n2", "n3"})
			want := ""
			if tt.nodes != "" {
				want = "  shop/data waits for " + tt.nodes + "\n    " + tt.command + "\n"
			}
			if _, got, _ := strings.Cut(out.String(), ":\n"); got != want {
				t.Errorf("got %q, want the list %q", out.String(), want)
			}
		})
	}
}
