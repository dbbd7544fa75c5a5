package openapi

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

// A parameter is a query parameter and its type.
type parameter struct{ name, typ string }

var (
	// kubectl leaves validation to the server if the patch operation has fieldValidation.
	writeParameters  = []parameter{{"dryRun", "string"}, {"fieldManager", "string"}, {"fieldValidation", "string"}}
	deleteParameters = []parameter{{"dryRun", "string"}, {"gracePeriodSeconds", "integer"}, {"propagationPolicy", "string"}}
	selectParameters = []parameter{{"fieldSelector", "string"}, {"labelSelector", "string"}}
	listParameters   = []parameter{
		{"allowWatchBookmarks", "boolean"},
		{"continue", "string"},
		{"limit", "integer"},
		{"resourceVersion", "string"},
		{"resourceVersionMatch", "string"},
		{"sendInitialEvents", "boolean"},
		{"timeoutSeconds", "integer"},
		{"watch", "boolean"},
	}

	patchTypes = []string{string(types.ApplyYAMLPatchType), string(types.JSONPatchType), string(types.MergePatchType)}
	scaleKind  = schema.GroupVersionKind{Group: "autoscaling", Version: "v1", Kind: "Scale"}
)

// versionPath returns the URL path of a resource's API version.
func versionPath(r *resource.Resource) string {
	if r.Group == "" {
		return "/api/" + r.Version
	}
	return "/apis/" + r.Group + "/" + r.Version
}

// addResource adds the operations of a resource.
func (b *builder) addResource(r *resource.Resource) {
	if r.Custom != nil {
		b.defineCustom(r)
	}
	all := versionPath(r) + "/" + r.Resource
	collection := all
	if r.Namespaced {
		collection = versionPath(r) + "/namespaces/{namespace}/" + r.Resource
	}
	item := collection + "/{name}"
	if r.Subresource != "" {
		item += "/" + r.Subresource
		collection = item
	}
	if r.Stored != nil || r.Computed.List != nil {
		b.add(r, all, "list", r.Kind)
		b.add(r, collection, "list", r.Kind)
	}
	if c := r.Computed; c != nil {
		if c.Get != nil {
			b.add(r, item, "get", r.Kind)
		}
		if c.Create != nil {
			b.add(r, collection, "post", r.Kind)
		}
		for _, method := range c.ConnectMethods {
			b.path(item)[strings.ToLower(method)] = object{"x-kubernetes-action": "connect", "responses": b.responses(object{"type": "string"})}
		}
		return
	}
	actions := []string{"get"}
	if r.Writable() {
		actions = append(actions, "put", "patch")
		b.add(r, collection, "post", r.Kind)
		b.add(r, collection, "deletecollection", r.Kind)
		b.add(r, item, "delete", r.Kind)
	}
	for _, action := range actions {
		b.add(r, item, action, r.Kind)
		if r.Stored.Status {
			b.add(r, item+"/status", action, r.Kind)
		}
		if r.Stored.Scale {
			b.add(r, item+"/scale", action, scaleKind)
		}
	}
}

// add adds an operation. action is a value of Kubernetes' extension x-kubernetes-action.
func (b *builder) add(r *resource.Resource, path, action string, gvk schema.GroupVersionKind) {
	var (
		query          []parameter
		body           object
		method, result = action, b.kindRef(gvk)
		bodyTypes      = []string{"*/*"}
	)
	switch action {
	case "list":
		method = "get"
		query = slices.Concat(selectParameters, listParameters)
		result = b.kindRef(r.ListKind())
	case "post", "put":
		query = writeParameters
		body = result
	case "patch":
		query = slices.Concat(writeParameters, []parameter{{"force", "boolean"}})
		bodyTypes = patchTypes
		// skein's own group behaves like a custom one.
		if r.Custom == nil && (!strings.Contains(gvk.Group, ".") || strings.HasSuffix(gvk.Group, ".k8s.io")) {
			bodyTypes = append(slices.Clip(bodyTypes), string(types.StrategicMergePatchType))
		}
		body = b.ref(schemas.MetaPrefix + "Patch")
	case "delete", "deletecollection":
		method = "delete"
		query = deleteParameters
		body, result = b.ref(schemas.MetaPrefix+"DeleteOptions"), b.ref(schemas.MetaPrefix+"Status")
		if action != method {
			query = slices.Concat(query, selectParameters)
		}
	}
	op := object{
		"x-kubernetes-action": action,
		extensionGVK:          object{"group": gvk.Group, "version": gvk.Version, "kind": gvk.Kind},
		"responses":           b.responses(result),
	}
	var parameters []object
	for _, p := range query {
		parameters = append(parameters, b.parameter(p, "query"))
	}

	required := method != "delete"
	switch {
	case body == nil:
	case b.dialect == v2:
		op["consumes"] = bodyTypes
		parameters = append(parameters, object{"name": "body", "in": "body", "required": required, "schema": body})
	default:
		op["requestBody"] = object{"required": required, "content": content(body, bodyTypes...)}
	}
	if len(parameters) > 0 {
		op["parameters"] = parameters
	}
	b.path(path)[method] = op
}

// path returns the description of a path. It creates the description if necessary.
func (b *builder) path(path string) object {
	if b.paths[path] == nil {
		b.paths[path] = object{}
		var parameters []object
		for _, name := range []string{"name", "namespace"} {
			if strings.Contains(path, "{"+name+"}") {
				parameters = append(parameters, b.parameter(parameter{name, "string"}, "path"))
			}
		}
		if len(parameters) > 0 {
			b.paths[path]["parameters"] = parameters
		}
	}
	return b.paths[path]
}

func (b *builder) parameter(p parameter, in string) object {
	out := object{"name": p.name, "in": in}
	if in == "path" {
		out["required"] = true
	}
	if b.dialect == v2 {
		out["type"] = p.typ
	} else {
		out["schema"] = object{"type": p.typ}
	}
	return out
}

func (b *builder) responses(result object) object {
	if b.dialect == v2 {
		return object{"200": object{"description": "OK", "schema": result}}
	}
	return object{"200": object{"description": "OK", "content": content(result, typeJSON)}}
}

func content(body object, mediaTypes ...string) object {
	out := object{}
	for _, t := range mediaTypes {
		out[t] = object{"schema": body}
	}
	return out
}
