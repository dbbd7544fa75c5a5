package logrepair

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// storeAt returns a store in which the entry at index has written the objects.
func storeAt(t *testing.T, index uint64, objects ...object.Object) *state.Store {
	t.Helper()
	txn := &logv1.Txn{}
	for _, obj := range objects {
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	store := state.New()
	if err := errors.Join(store.ApplyEntry(index, &logv1.Entry{Txns: []*logv1.Txn{txn}})...); err != nil {
		t.Fatal(err)
	}
	return store
}

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID("uid-" + name)}
}

func TestOnlyLoneServerGrantsItsLeases(t *testing.T) {
	n1 := &corev1.Node{ObjectMeta: meta("", "n1")}
	n2 := &corev1.Node{ObjectMeta: meta("", "n2")}
	sole := []consensus.Member{{Name: "n1", Voter: true}}
	for name, tc := range map[string]struct {
		local       *state.Store
		salvaged    *consensus.Copy
		knowsVoters bool
		want        bool
	}{
		"one node":                       {storeAt(t, 5, n1), nil, false, true},
		"no local state":                 {state.New(), nil, false, false},
		"two nodes":                      {storeAt(t, 5, n1, n2), &consensus.Copy{Store: storeAt(t, 4, n1), Members: sole}, false, false},
		"saved voters":                   {storeAt(t, 5, n1), nil, true, false},
		"the cluster has shrunk":         {storeAt(t, 5, n1), &consensus.Copy{Store: storeAt(t, 5, n1), Members: sole}, true, true},
		"a node joined after local save": {storeAt(t, 5, n1), &consensus.Copy{Store: storeAt(t, 6, n1, n2), Members: sole}, false, false},
	} {
		if got := NewFallback("n1", tc.local, tc.salvaged, tc.knowsVoters); got.Alone != tc.want || got.Mirrors != tc.want {
			t.Errorf("%s: got %+v, want Alone and Mirrors to be %t", name, got, tc.want)
		}
	}
}

func TestSecretsOfNewerPodAreWithheld(t *testing.T) {
	podWithSecret := func(name string) *corev1.Pod {
		source := corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name}}
		return &corev1.Pod{ObjectMeta: meta("shop", name), Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "v", VolumeSource: source}}}}
	}
	secret := func(name string) *skeinv1.SourcesResponse {
		return &skeinv1.SourcesResponse{Put: &skeinv1.Source{Key: &skeinv1.SourceKey{Kind: object.KindSecret, Namespace: "shop", Name: name}}}
	}
	f := Fallback{Salvaged: storeAt(t, 5, podWithSecret("old"))}
	all := []*skeinv1.SourcesResponse{secret("old"), secret("new")}

	if usable, complete := f.Usable(all, storeAt(t, 6, podWithSecret("old"))); len(usable) != 2 || !complete {
		t.Errorf("without a newer Pod: got %v, complete %t; want all", usable, complete)
	}
	usable, complete := f.Usable(all, storeAt(t, 6, podWithSecret("old"), podWithSecret("new")))
	if len(usable) != 1 || usable[0] != all[0] || complete {
		t.Errorf("with a newer Pod: got %v, complete %t; want only the old Secret", usable, complete)
	}
}
