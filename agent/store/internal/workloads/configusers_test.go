package workloads

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Rows that an older build wrote have no index entries for their ConfigMaps, and must be found too.
func TestConfigUsersIncludeUnindexedRows(t *testing.T) {
	t.Parallel()
	txn := &logv1.Txn{}
	for _, row := range []struct {
		name, config string
		olderBuild   bool
	}{{"new", "settings", false}, {"new-other", "other", false}, {"old", "settings", true}, {"old-other", "other", true}} {
		d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: row.name, UID: "u"}}
		d.Spec.Template.Spec.Containers = []corev1.Container{{EnvFrom: []corev1.EnvFromSource{{
			ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: row.config}},
		}}}}
		op, err := object.Put(d, 0)
		if err != nil {
			t.Fatal(err)
		}
		if row.olderBuild {
			op.GetPut().Index = nil
		}
		txn.Ops = append(txn.Ops, op)
	}
	rows := state.New()
	if err := rows.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	rules := &Rules{Rows: func() *state.Store { return rows }}
	key := state.Key{Kind: object.KindConfigMap, Namespace: metav1.NamespaceDefault, Name: "settings"}

	users, err := rules.configUsers(key)
	if err != nil || len(users) != 2 || users[0].GetName() != "new" || users[1].GetName() != "old" {
		t.Errorf("configUsers() = %v, %v; want new and old", users, err)
	}
	affected, err := rules.Followers(&request.Set{ChangedConfig: map[state.Key]bool{key: true}})
	if err != nil || len(affected) != 2 || affected[0].Key.Name != "new" || affected[1].Key.Name != "old" {
		t.Errorf("Followers() = %v, %v; want new and old", affected, err)
	}
}
