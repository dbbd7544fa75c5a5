// Package authz decides whether a user may perform an action. Both APIs and the store use it. It
// evaluates the RBAC objects in the cluster state together with the built-in roles.
package authz

// A User is an authenticated identity.
type User struct {
	Name   string
	UID    string
	Groups []string
	Extra  map[string][]string
}

// Attributes describe one action, in the terms of Kubernetes RBAC. Either Resource or Path is set.
type Attributes struct {
	Verb        string
	Group       string
	Resource    string // plural, such as "pods"
	Subresource string
	Namespace   string // empty for cluster-scoped resources and for all namespaces
	Name        string // empty for collections

	Path string // URL path of a non-resource request
}
