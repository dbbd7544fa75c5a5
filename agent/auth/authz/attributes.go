// Package authz decides whether a user may perform an action. Both APIs and the store use it. It
// evaluates the RBAC objects in the cluster state together with the built-in roles.
package authz

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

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

// APIGroup is the API group of skein's own resources.
const APIGroup = "skein.dev"

// Resources of APIGroup that are not kinds. They name operations that Kubernetes does not have. All
// are cluster-scoped.
const (
	ResourceAuditLog        = "auditlog"        // get: read the audit log
	ResourceClusterBackups  = "clusterbackups"  // get: save all objects and data; create: restore them
	ResourceBackupSchedules = "backupschedules" // schedules of cluster backups
	ResourceHostVolumes     = "hostvolumes"     // create: point a PersistentVolume at a host directory
	ResourceDNSZones        = "dnszones"        // DNS zones and their tokens
	ResourceNotifications   = "notifications"   // notification targets and silences
	ResourcePodPolicies     = "podpolicies"     // update: change the host access that a namespace allows
	ResourceReboots         = "reboots"         // create, delete: start or abort a reboot; update: set the maintenance window
	ResourceStatus          = "status"          // get: see the health of the whole cluster
	ResourceSystemNamespace = "systemnamespace" // use: change the system namespace and read its Secrets
	ResourceTokens          = "tokens"          // join tokens and user tokens
	ResourceUpgrades        = "upgrades"        // create: run a package of one's choice as root on every host; delete: abort
)

// ResourceNamespaceImages is the namespaced resource of APIGroup that stands for the images that
// belong to one namespace. It is separate from "images" so that a cluster-wide binding of the role
// edit gives no access to the shared images.
const ResourceNamespaceImages = "namespaceimages"

// Action returns the attributes of a verb on a resource such as "pods" or "pods/log".
func Action(verb, group, resource string) Attributes {
	resource, subresource, _ := strings.Cut(resource, "/")
	return Attributes{Verb: verb, Group: group, Resource: resource, Subresource: subresource}
}

// OnKey returns the attributes of a verb on the object with the given key. The name may be empty.
// As in Kubernetes, an existing Namespace counts as being in itself.
func OnKey(verb string, key state.Key) Attributes {
	kind, _ := object.KindNamed(key.Kind)
	a := Attributes{Verb: verb, Group: groupOf(&kind), Resource: cmp.Or(kind.Plural, key.Kind), Name: key.Name}
	switch {
	case verb == "create": // a rule with resourceNames never allows creating an object
		a.Name = ""
		a.Namespace = key.Namespace
	case key.Kind == object.KindNamespace:
		a.Namespace = key.Name
	default:
		a.Namespace = key.Namespace
	}
	return a
}

func groupOf(kind *object.Kind) string {
	if group, _, ok := strings.Cut(kind.APIVersion, "/"); ok {
		return group
	}
	return ""
}

// In returns a with its namespace and name replaced.
func (a Attributes) In(namespace, name string) Attributes {
	a.Namespace = namespace
	a.Name = name
	return a
}

// IsRead reports whether the verb is get, list or watch.
func (a Attributes) IsRead() bool { return a.Verb == "get" || a.Verb == "list" || a.Verb == "watch" }

// IsSecretRead reports whether the action returns the values of Secrets.
func (a Attributes) IsSecretRead() bool {
	return a.IsRead() && a.Group == "" && a.Resource == "secrets" && a.Subresource == ""
}

// IsSession reports whether the action connects the user to a container or a proxy. WebSocket
// clients do so with the verb get, although such a connection is not read-only.
func (a Attributes) IsSession() bool {
	return slices.Contains([]string{"exec", "attach", "portforward", "proxy"}, a.Subresource)
}

// FullResource returns the resource as rules name it, such as "pods/log".
func (a Attributes) FullResource() string {
	if a.Subresource == "" {
		return a.Resource
	}
	return a.Resource + "/" + a.Subresource
}

// String describes the action, as in `create deployments.apps in namespace "shop"`.
func (a Attributes) String() string {
	if a.Path != "" {
		return a.Verb + " " + a.Path
	}
	out := a.Verb + " " + a.Resource
	if a.Group != "" {
		out += "." + a.Group
	}
	if a.Subresource != "" {
		out += "/" + a.Subresource
	}
	if a.Name != "" {
		out += fmt.Sprintf(" %q", a.Name)
	}
	if a.Namespace != "" {
		out += fmt.Sprintf(" in namespace %q", a.Namespace)
	}
	return out
}

// Forbidden returns the message with which Kubernetes denies the action to a user.
func (a Attributes) Forbidden(user string) string {
	switch {
	case a.Path != "":
		return fmt.Sprintf("User %q cannot %s path %q", user, a.Verb, a.Path)
	case a.Namespace != "":
		return fmt.Sprintf("User %q cannot %s resource %q in API group %q in the namespace %q", user, a.Verb, a.FullResource(), a.Group, a.Namespace)
	}
	return fmt.Sprintf("User %q cannot %s resource %q in API group %q at the cluster scope", user, a.Verb, a.FullResource(), a.Group)
}
