package backend

import (
	"errors"
	"strings"

	"connectrpc.com/connect/v2"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// LookupCustom returns the custom kind for a name that a user typed, and the version that the name
// selects.
func (s *Server) LookupCustom(word string) (*crd.Definition, *crd.Version, error) {
	set := s.Store.Definitions().Current()
	if parts := strings.SplitN(strings.ToLower(word), ".", 3); len(parts) == 3 {
		if def := set.Lookup(parts[0] + "." + parts[2]); def != nil {
			if v := def.Version(parts[1]); v != nil && v.Served {
				return def, v, nil
			}
		}
	}
	if def := set.Lookup(word); def != nil && def.Preferred() != nil {
		return def, def.Preferred(), nil
	}
	var plurals []string
	for _, def := range set.All() {
		plurals = append(plurals, def.Names.Plural)
	}
	hint := ""
	if near := schema.NearestName(strings.ToLower(word), plurals); near != "" {
		hint = "did you mean " + near + "?"
	}
	return nil, nil, Errorf(connect.CodeInvalidArgument, ExitUsage, hint, "unknown kind %q", word)
}

// LookupAnyKind is like [LookupKind], but also finds custom kinds. Built-in kinds take precedence.
func (s *Server) LookupAnyKind(word string) (object.Kind, error) {
	kind, err := LookupKind(word)
	if err == nil {
		return kind, nil
	}
	def, _, customErr := s.LookupCustom(word)
	if customErr == nil {
		return def.Kind(), nil
	}
	_, _, unsupported := object.Unsupported(word)
	if e, ok := errors.AsType[*Error](customErr); ok && e.hint != "" && !unsupported && object.Nearest(word) == "" {
		return kind, customErr
	}
	return kind, err
}

// CustomKind implements [manifest.CustomKinds].
func (s *Server) CustomKind(kind kubeschema.GroupKind) (out manifest.CustomKind, ok bool) {
	def := s.Store.Definitions().Current().ForKind(kind)
	if def == nil {
		return out, false
	}
	out = manifest.CustomKind{Definition: def.Name, Namespaced: def.Namespaced}
	for i := range def.Versions {
		if v := &def.Versions[i]; v.Served {
			out.Versions = append(out.Versions, v.Name)
		}
	}
	return out, true
}

// KeyOf returns the key for a reference that [Server.Resolve] or [RefOf] has returned.
func (s *Server) KeyOf(ref *skeinv1.ObjectRef) (state.Key, object.Kind, error) {
	kind, err := s.LookupAnyKind(ref.GetKind())
	return state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}, kind, err
}
