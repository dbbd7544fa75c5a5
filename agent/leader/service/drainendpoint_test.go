package service

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestDrainDelayInProject(t *testing.T) {
	tests := map[string]struct {
		kinds []string // of the objects in the namespace
		want  time.Duration
	}{
		"running":  {[]string{object.KindDeployment}, drainDelay},
		"in trial": {[]string{object.KindDeployment, release.KindClosure}, 0},
		"deleted":  {nil, 0},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, key, writeSlices := withTerminatingPod(t)
				l.Cache.Pods[key].Labels[release.LabelProject] = key.Namespace
				var ops []*logv1.Op
				for _, kind := range tt.kinds {
					stored := state.Key{Kind: kind, Namespace: key.Namespace, Name: "web"}.Proto()
					ops = append(ops, &logv1.Op{Key: stored, Change: &logv1.Op_Put{Put: &logv1.Object{Key: stored, Uid: kind}}})
				}
				if err := l.Store.Apply(1, &logv1.Txn{Ops: ops}); err != nil {
					t.Fatal(err)
				}

				index := writeSlices()
				l.acks.Set("n1", index)
				l.acks.Set("n2", index)
				start := time.Now()
				if _, err := l.DrainEndpoint(t.Context(), key, "uid-10.64.0.1"); err != nil || time.Since(start) != tt.want {
					t.Errorf("DrainEndpoint returned %v after %v, want nil after %v", err, time.Since(start), tt.want)
				}
			})
		})
	}
}
