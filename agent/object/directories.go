package object

import (
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/consensus/state"
)

// DirectoryStateKey returns the key of a namespace's directory.State.
func DirectoryStateKey(namespace string) state.Key {
	return state.Key{Kind: directory.Kind, Namespace: namespace, Name: directory.Name}
}

// DirectoriesOf returns a copy of a namespace's directory.State. It has no UID if none is stored.
func DirectoriesOf(store Getter, namespace string) (*directory.State, error) {
	if row, ok := store.Get(DirectoryStateKey(namespace)); ok {
		return Decode[directory.State](row)
	}

	s := &directory.State{}
	s.Namespace = namespace
	s.Name = directory.Name
	return s, nil
}

// DirectorySnapshot returns a ready snapshot of a namespace's directories, or nil.
func DirectorySnapshot(store Getter, namespace, id string) *directory.Snapshot {
	s, err := DirectoriesOf(store, namespace)
	if err != nil {
		return nil // the controller reports the error
	}
	return s.Snapshot(id)
}

// NodesOfHostPath returns the nodes that have a host path of a Pod template. pods are those of its
// namespace, and placed may be nil.
func NodesOfHostPath(store *state.Store, placed *placement.ProjectPlacement, spec *corev1.PodSpec, pods []*corev1.Pod, name string) (nodes []string) {
	if placed != nil {
		return []string{placed.Spec.Node}
	}
	if node := spec.NodeSelector[corev1.LabelHostname]; node != "" {
		return []string{node}
	}

	mounts := func(v corev1.Volume) bool {
		return v.HostPath != nil && path.Clean(v.HostPath.Path) == path.Clean(name)
	}
	for _, pod := range pods {
		if pod.Spec.NodeName != "" && slices.ContainsFunc(pod.Spec.Volumes, mounts) {
			nodes = append(nodes, pod.Spec.NodeName)
		}
	}
	if rows := store.List(KindNode, "", ""); len(rows) == 1 {
		nodes = append(nodes, rows[0].Key.Name)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
