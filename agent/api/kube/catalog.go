package kube

import (
	"net/http"
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/manifest"
)

// A catalog is an immutable set of resources.
type catalog struct {
	resources []*resource.Resource
	ordered   []*endpoint // each resource precedes its status and scale subresources
	endpoints map[endpointKey]*endpoint
	groups    map[string]bool
}

type endpointKey struct {
	resource    schema.GroupVersionResource
	subresource string
}

// newCatalog returns the catalog of some resources. It reuses the endpoints of previous, which may
// be nil.
func newCatalog(s *Server, resources []*resource.Resource, previous *catalog) *catalog {
	c := &catalog{resources: resources, endpoints: map[endpointKey]*endpoint{}, groups: map[string]bool{}}
	add := func(res, parent *resource.Resource) {
		key := endpointKey{res.GroupVersionResource, res.Subresource}
		var e *endpoint
		if previous != nil {
			e = previous.endpoints[key]
		}
		if e == nil || e.parent != parent {
			e = newEndpoint(s, res, parent)
		}
		c.ordered = append(c.ordered, e)
		c.endpoints[key] = e
		c.groups[res.Group] = true
	}
	for _, res := range resources {
		add(res, res)
		if res.Stored != nil && res.Stored.Scale {
			add(scaleResource(res), res)
		}
		if res.Stored != nil && res.Stored.Status {
			add(subresourceOf(res, "status"), res)
		}
		if res.Stored != nil && res.Group == "" && res.Resource == "pods" {
			add(subresourceOf(res, manifest.SubresourceEphemeralContainers), res)
			add(subresourceOf(res, manifest.SubresourceResize), res)
		}
		if isNamespaces(res) {
			add(subresourceOf(res, subresourceFinalize), res)
		}
	}
	return c
}

// find returns the endpoint of a resource request, or nil.
func (c *catalog) find(info *request.RequestInfo) *endpoint {
	e := c.endpoints[endpointKey{schema.GroupVersionResource{Group: info.APIGroup, Version: info.APIVersion, Resource: info.Resource}, info.Subresource}]
	if e == nil || !e.matches(info) {
		return nil
	}
	return e
}

// subresourceFinalize is the subresource through which Kubernetes' clients change the
// spec.finalizers of a Namespace. skein does not store that field, so it is an ordinary update.
const subresourceFinalize = "finalize"

// subresourceOf returns a subresource that has the same type as res.
func subresourceOf(res *resource.Resource, name string) *resource.Resource {
	sub := *res
	sub.Subresource = name
	sub.ShortNames = nil
	sub.Categories = nil
	sub.NewList = nil
	return &sub
}

func isNamespaces(res *resource.Resource) bool {
	return res.Group == "" && res.Resource == "namespaces" && res.Subresource == ""
}

// otherVersions returns the resources that show the same rows as res under the same kind name.
func (c *catalog) otherVersions(res *resource.Resource) []*resource.Resource {
	var out []*resource.Resource
	for _, e := range c.ordered {
		o := e.res
		if o.Stored != nil && res.Stored != nil && o.Subresource == "" && o.Kind != res.Kind && o.Kind.Kind == res.Kind.Kind &&
			o.Stored.Sources[0].Kind == res.Stored.Sources[0].Kind {
			out = append(out, o)
		}
	}
	return out
}

var readVerbs = []string{"get", "list", "watch"}

// verbsOf returns the verbs of a resource in alphabetical order.
func verbsOf(res, parent *resource.Resource) []string {
	if res.Stored != nil {
		writable := parent.Writable()
		switch {
		case res.Subresource == subresourceFinalize:
			return []string{"update"}
		case res.Subresource != "" && writable:
			return []string{"get", "patch", "update"}
		case res.Subresource != "":
			return []string{"get"}
		case !writable:
			return readVerbs
		case isNamespaces(res): // Kubernetes does not delete them in bulk
			return []string{"create", "delete", "get", "list", "patch", "update", "watch"}
		}
		return []string{"create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"}
	}
	var out []string
	c := res.Computed
	for verb, has := range map[string]bool{"create": c.Create != nil, "get": c.Get != nil, "list": c.List != nil} {
		if has {
			out = append(out, verb)
		}
	}
	for _, method := range c.ConnectMethods {
		if verb, ok := methodVerbs[method]; ok {
			out = append(out, verb)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

var methodVerbs = map[string]string{
	http.MethodGet: "get", http.MethodPost: "create", http.MethodPut: "update", http.MethodPatch: "patch", http.MethodDelete: "delete",
}
