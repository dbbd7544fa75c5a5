package authz

import "strings"

// Groups that Kubernetes defines.
const (
	GroupAuthenticated   = "system:authenticated"
	GroupMasters         = "system:masters"
	GroupServiceAccounts = "system:serviceaccounts"
)

const (
	accountPrefix        = "system:serviceaccount:"
	namespaceGroupPrefix = "skein:namespace:"
)

// RoleGroup returns the group of the tokens that have a role (metrics, view, edit or admin). If
// namespace is empty, the group is bound to the ClusterRole "skein:ROLE". Otherwise it has
// Kubernetes' ClusterRole of that name, in that namespace only.
//
// A token's rights follow from its groups alone, so the result of a TokenReview can be passed to a
// SubjectAccessReview.
func RoleGroup(role, namespace string) string {
	if namespace == "" {
		return "skein:" + role
	}
	return namespaceGroupPrefix + namespace + ":" + role
}

// parseNamespaceGroup is the inverse of RoleGroup for groups that have a namespace.
func parseNamespaceGroup(group string) (role, namespace string, ok bool) {
	rest, ok := strings.CutPrefix(group, namespaceGroupPrefix)
	namespace, role, _ = strings.Cut(rest, ":")
	return role, namespace, ok && namespace != "" && (role == "view" || role == "edit" || role == "admin")
}

// AccountUser returns the user of a ServiceAccount.
func AccountUser(namespace, name string) User {
	return User{
		Name:   accountPrefix + namespace + ":" + name,
		Groups: []string{GroupServiceAccounts, GroupServiceAccounts + ":" + namespace, GroupAuthenticated},
	}
}

// ParseAccount returns the ServiceAccount that a user name denotes, if any.
func ParseAccount(user string) (namespace, name string, ok bool) {
	rest, ok := strings.CutPrefix(user, accountPrefix)
	namespace, name, _ = strings.Cut(rest, ":")
	return namespace, name, ok && namespace != "" && name != "" && !strings.Contains(name, ":")
}
