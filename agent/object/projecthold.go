package object

import (
	"fmt"
	"maps"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RecoveryKey returns the key of the cluster's Recovery.
func RecoveryKey() state.Key {
	return state.Key{Kind: cluster.KindRecovery, Name: cluster.RecoveryName}
}

// LastRecovery returns the last recovery from damaged Raft files, or nil if there has been none.
func LastRecovery(store Getter) (*cluster.Recovery, error) {
	row, ok := store.Get(RecoveryKey())
	if !ok {
		return nil, nil
	}
	return Decode[cluster.Recovery](row)
}

// HoldProject returns the operation that keeps a project stopped until its next apply, which then uses
// the given digests for their references. reason is a clause. An earlier hold keeps its other digests.
// The namespace must exist, or be created in the same transaction.
func HoldProject(store Getter, namespace string, digests map[string]string, reason string, now time.Time) ([]*logv1.Op, error) {
	h, err := ReadHistory(store, ProjectHistoryKey(namespace))
	if err != nil {
		return nil, err
	}

	hold := &release.Hold{State: release.HoldStopped, Reason: reason, Since: now.UTC().Truncate(time.Second), Digests: map[string]string{}}
	if earlier := h.Hold; earlier != nil {
		hold.StateAt = earlier.StateAt
		hold.Nodes = earlier.Nodes
		hold.Release = earlier.Release
		maps.Copy(hold.Digests, earlier.Digests)
	}
	for reference, digest := range digests {
		hold.Digests[podspec.FamiliarImage(reference)] = digest
	}
	h.Hold = hold

	op, err := PutHistory(h, now)
	return []*logv1.Op{op}, err
}

// PutHistory returns the operation that stores a result of ReadHistory.
func PutHistory(h *release.History, now time.Time) (*logv1.Op, error) {
	if h.UID == "" {
		h.UID = types.UID(fmt.Sprint("history-", h.Namespace, "-", now.UnixNano()))
		h.CreationTimestamp = metav1.NewTime(now.UTC().Truncate(time.Second))
	}
	return Put(h, Version(h))
}
