package logrepair

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Fallback is what a node with a damaged log may do without a leader. The zero value allows
// nothing.
type Fallback struct {
	// Alone is set if the cluster has no other node. No leader can then exist, and nothing can run
	// elsewhere, so the node grants its own leases.
	Alone bool
	// Mirrors is set if the node may start its mirrored volumes as its local state describes them.
	Mirrors bool
	// Salvaged is the newest state that is readable, or nil. It has the ConfigMaps and Secrets, which
	// the local state lacks.
	Salvaged *state.Store
}

// NewFallback returns the Fallback of the named node. local is its local state, salvaged may be nil,
// and knowsVoters is set if the node has saved the addresses of other voters.
func NewFallback(name string, local *state.Store, salvaged *consensus.Copy, knowsVoters bool) Fallback {
	f := Fallback{Alone: isOnlyNode(local, name) && !knowsVoters}
	if salvaged == nil {
		f.Mirrors = f.Alone
		return f
	}

	// The saved voters remain when a cluster shrinks to one, so the members decide.
	f.Salvaged = salvaged.Store
	if slices.Equal(salvaged.Members, []consensus.Member{{Name: name, Voter: true}}) {
		f.Alone = isOnlyNode(local, name)
	}
	if salvaged.Store.Index() > local.Index() && !isOnlyNode(salvaged.Store, name) {
		f.Alone = false
	}
	f.Mirrors = f.Alone && assignmentVersion(salvaged.Store, name) <= assignmentVersion(local, name)
	return f
}

func isOnlyNode(store *state.Store, name string) bool {
	nodes := store.List(object.KindNode, "", "")
	return len(nodes) == 1 && nodes[0].Key.Name == name
}

func assignmentVersion(store *state.Store, node string) (version uint64) {
	for _, row := range store.List(object.KindVolumeAssignment, "", object.NodeIndex(node)) {
		version = max(version, row.Version)
	}
	return version
}

// Usable returns the Pod configuration from the salvaged state without the objects that a newer Pod
// references, because that Pod may depend on newer content. complete is false if there is such a Pod.
func (f Fallback) Usable(all []*skeinv1.SourcesResponse, local *state.Store) (usable []*skeinv1.SourcesResponse, complete bool) {
	complete = true
	withheld := map[state.Key]bool{}
	for _, row := range local.List(object.KindPod, "", "") {
		if known, ok := f.Salvaged.Get(row.Key); ok && known.UID == row.UID {
			continue
		}
		complete = false
		if pod, err := object.Decode[corev1.Pod](row); err == nil {
			for _, key := range object.SourcesOf(pod) {
				withheld[key] = true
			}
		}
	}

	for _, msg := range all {
		key := msg.GetPut().GetKey()
		if !withheld[state.Key{Kind: key.GetKind(), Namespace: key.GetNamespace(), Name: key.GetName()}] {
			usable = append(usable, msg)
		}
	}
	return usable, complete
}
