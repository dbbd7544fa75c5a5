package backend

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Applied converts store results to protobuf messages.
func Applied(results []store.Result) []*skeinv1.Applied {
	out := make([]*skeinv1.Applied, 0, len(results))
	for _, r := range results {
		out = append(out, AppliedOne(r))
	}
	return out
}

// AppliedOne converts a store result to a protobuf message.
func AppliedOne(r store.Result) *skeinv1.Applied {
	ref := RefOf(r.Key)
	if custom, ok := r.Object.(*object.Custom); ok {
		ref.Kind = object.KindOf(custom).Singular
	}
	return &skeinv1.Applied{
		Object: ref, Action: r.Action, Version: r.Version, Generation: r.Generation, Awaitable: r.Settles,
		Diff: r.Diff, Conflicts: r.Conflicts, Uid: r.UID,
	}
}

// RefOf returns a reference to the object with the given key, using the printed form of its kind.
func RefOf(key state.Key) *skeinv1.ObjectRef {
	kind, _ := object.KindNamed(key.Kind)
	return &skeinv1.ObjectRef{Kind: kind.Singular, Namespace: key.Namespace, Name: key.Name}
}
