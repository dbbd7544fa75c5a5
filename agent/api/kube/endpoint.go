package kube

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apiserver/pkg/endpoints/handlers"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
)

// minWatchTimeout is the shortest duration of a watch that sets no timeout. The handler picks a
// random duration of up to twice as long.
const minWatchTimeout = 30 * time.Minute

// patchTypes returns the media types of the patches that res accepts.
func patchTypes(res *resource.Resource) []string {
	out := []string{string(types.JSONPatchType), string(types.MergePatchType), string(types.ApplyYAMLPatchType)}
	if isUpstream(reflect.TypeOf(res.New())) {
		out = append(out, string(types.StrategicMergePatchType))
	}
	return out
}

// An endpoint connects one resource or subresource to Kubernetes' handlers.
type endpoint struct {
	server *Server
	res    *resource.Resource
	parent *resource.Resource // the resource of a status or scale subresource; otherwise res
	verbs  []string

	// The scopes are built on first use. Only the one for writes loads schemas.
	readScope  func() *handlers.RequestScope
	writeScope func() (*handlers.RequestScope, error)
}

func newEndpoint(s *Server, res, parent *resource.Resource) *endpoint {
	e := &endpoint{server: s, res: res, parent: parent, verbs: verbsOf(res, parent)}
	e.readScope = sync.OnceValue(func() *handlers.RequestScope {
		types := newScheme(res, s.builtin().otherVersions(res))
		return &handlers.RequestScope{
			Namer:      handlers.ContextBasedNaming{Namer: meta.NewAccessor(), ClusterScoped: !res.Namespaced},
			Serializer: newCodecs(types), ParameterCodec: metav1.ParameterCodec,
			Creater: types, Convertor: types, UnsafeConvertor: types, Defaulter: types, Typer: types,
			Authorizer: createAuthorizer{s}, TableConvertor: tableConvertor{res},
			Resource: res.GroupVersionResource, Subresource: res.Subresource, Kind: res.Kind,
			MetaGroupVersion: metav1.SchemeGroupVersion, HubGroupVersion: res.Kind.GroupVersion(),
			MaxRequestBodyBytes: MaxBody,
		}
	})
	e.writeScope = sync.OnceValues(func() (*handlers.RequestScope, error) {
		scope := *e.readScope()
		types := s.cfg.TypeConverter()
		if res.Custom != nil {
			types = res.Custom.Types
		}
		var err error
		// This constructor converts between versions through the hub's group and version. The
		// other one assumes that each group has an internal version.
		scope.FieldManager, err = managedfields.NewDefaultCRDFieldManager(types, scope.Convertor, scope.Defaulter, scope.Creater,
			res.Kind, scope.HubGroupVersion, res.Subresource, ignoredFields(res))
		if err != nil {
			return nil, fmt.Errorf("create the field manager of %s: %w", res.Kind, err)
		}
		return &scope, nil
	})
	return e
}

// ignoredFields returns the fields that a write to res cannot change and therefore does not own.
func ignoredFields(res *resource.Resource) map[fieldpath.APIVersion]fieldpath.Filter {
	field := "status"
	switch {
	case res.Subresource == "status" && res.Custom != nil:
		sets := map[fieldpath.APIVersion]*fieldpath.Set{}
		for apiVersion := range res.Custom.Subresources {
			sets[fieldpath.APIVersion(apiVersion)] = fieldpath.NewSet(fieldpath.MakePathOrDie("metadata"), fieldpath.MakePathOrDie("spec"))
		}
		return fieldpath.NewExcludeFilterSetMap(sets)
	case res.Subresource == "status":
		field = "spec"
	case res.Subresource == manifest.SubresourceEphemeralContainers:
		return map[fieldpath.APIVersion]fieldpath.Filter{"v1": fieldpath.NewIncludeMatcherFilter(fieldpath.MakePrefixMatcherOrDie("spec", "ephemeralContainers"))}
	case res.Subresource == manifest.SubresourceResize:
		var fields []*fieldpath.SetMatcher
		for _, list := range []string{"containers", "initContainers"} {
			for _, name := range []string{"resources", "resizePolicy"} {
				fields = append(fields, fieldpath.MakePrefixMatcherOrDie("spec", list, fieldpath.MatchAnyPathElement(), name))
			}
		}
		return map[fieldpath.APIVersion]fieldpath.Filter{"v1": fieldpath.NewIncludeMatcherFilter(fields...)}
	case res.Subresource != "" || !res.Stored.Status:
		return nil
	}
	return fieldpath.NewExcludeFilterSetMap(map[fieldpath.APIVersion]*fieldpath.Set{
		fieldpath.APIVersion(res.Kind.GroupVersion().String()): fieldpath.NewSet(fieldpath.MakePathOrDie(field)),
	})
}

// serve handles an authorized request. It returns an error only if nothing has been written.
func (e *endpoint) serve(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) error {
	if c := e.res.Computed; c != nil && c.Connect != nil {
		return e.connect(w, r, info)
	}
	if !slices.Contains(e.verbs, info.Verb) {
		return e.refuseVerb(r.Context(), info)
	}
	named := len(info.Parts) > 1
	reads := slices.Contains(readVerbs, info.Verb)
	switch {
	case !reads && e.res.Namespaced && info.Namespace == "",
		info.Verb == "create" && named && e.res.Subresource == "",
		(info.Verb == "update" || info.Verb == "patch") && !named:
		return errMethod
	}
	if !reads {
		var err error
		if r, err = e.admitBody(r, info); err != nil {
			return err
		}
	}
	if e.res.Computed != nil {
		return e.compute(w, r, info)
	}
	h, err := e.storedHandler(info.Verb)
	if err != nil {
		return err
	}
	if !reads && e.parent.Stored.Sources[0].Kind == object.KindCustomResourceDefinition {
		return e.server.writeDefinition(w, r, h)
	}
	h(w, recordPatch(r))
	return nil
}

// refuseVerb returns the error for a verb that the resource lacks. Deleting a missing object of a
// read-only resource reports that it is missing. A client whose installation failed on that object
// can then remove the rest.
func (e *endpoint) refuseVerb(ctx context.Context, info *request.RequestInfo) error {
	if info.Verb == "delete" && e.res.Stored != nil && e.res.Subresource == "" {
		if _, err := e.server.reader.Lookup(ctx, e.res, info.Namespace, info.Name); err != nil {
			return err
		}
	}

	err := apierrors.NewMethodNotSupported(e.res.GroupResource(), info.Verb)
	if c := e.res.Computed; c != nil && c.Unsupported != "" {
		err.ErrStatus.Message += ": " + c.Unsupported
	}
	return err
}

func (e *endpoint) storedHandler(verb string) (http.HandlerFunc, error) {
	all := &registry{server: e.server, res: e.parent, tableConvertor: tableConvertor{e.parent}, subresource: e.res.Subresource}
	var one rest.Patcher = all
	if e.res.Subresource == "scale" {
		one = scaleRegistry{all}
	}
	switch verb {
	case "get":
		return handlers.GetResource(one, e.readScope()), nil
	case "list", "watch":
		return handlers.ListResource(all, all, e.readScope(), verb == "watch", minWatchTimeout), nil
	}
	admit := e.server.cfg.Admission
	switch verb {
	case "delete":
		return handlers.DeleteResource(all, true, e.readScope(), admit), nil
	case "deletecollection":
		return handlers.DeleteCollection(all, true, e.readScope(), admit), nil
	}
	scope, err := e.writeScope()
	if err != nil {
		return nil, err
	}
	switch verb {
	case "create":
		return handlers.CreateResource(all, scope, admit), nil
	case "update":
		return handlers.UpdateResource(one, scope, admit), nil
	}
	return handlers.PatchResource(one, scope, admit, patchTypes(e.res)), nil
}
