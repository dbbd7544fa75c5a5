package images

import (
	"context"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A scope is the namespace to whose images a call is limited. The empty scope covers all images.
type scope string

// scopeOf returns the scope of a call. It authorizes the call again, because the caller's roles may
// have changed since the call was admitted for another scope.
func (s *Server) scopeOf(ctx context.Context, verb, namespace string) (scope, error) {
	action := s.ImageAction(ctx, verb, namespace)
	return scope(action.Namespace), s.Authorize(ctx, action)
}

// stored returns the reference under which the cluster stores the image that the caller names.
func (s *Server) stored(in scope, name string) (string, error) {
	ref, err := s.Cfg.ImageManager.Familiar(name)
	if err != nil {
		return "", backend.BadRequest("%v", err)
	}
	if in == "" {
		return ref, nil
	}
	ref = object.NamespaceImage(string(in), ref)
	if !in.covers(ref) {
		return "", backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "permission denied: image %s does not belong to namespace %s", ref, in)
	}
	if err := podspec.ValidImage(ref); err != nil {
		return "", backend.BadRequest("%q: %v", name, err)
	}
	return ref, nil
}

func (in scope) covers(ref string) bool {
	owner, _ := object.SplitImage(ref)
	return in == "" || owner == string(in)
}

// name returns the name by which the caller refers to a stored reference.
func (in scope) name(ref string) string {
	if in != "" {
		_, ref = object.SplitImage(ref)
	}
	return ref
}

// names returns the caller's names for the references that the scope covers.
func (in scope) names(refs []string) (out []string) {
	for _, ref := range refs {
		if in.covers(ref) {
			out = append(out, in.name(ref))
		}
	}
	return out
}

// filter reduces a listing to the scope. It modifies the entries.
func (in scope) filter(list []*skeinv1.ImageEntry) []*skeinv1.ImageEntry {
	if in == "" {
		return list
	}
	for _, e := range list {
		e.References = in.names(e.GetReferences())
	}
	return slices.DeleteFunc(list, func(e *skeinv1.ImageEntry) bool { return len(e.GetReferences()) == 0 })
}
