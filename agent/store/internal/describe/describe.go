// Package describe names objects in errors and warnings.
package describe

import (
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// NamespaceFlag returns the -n flag for a suggested command, or "" for the default namespace.
func NamespaceFlag(namespace string) string {
	if namespace == metav1.NamespaceDefault {
		return ""
	}
	return " -n " + namespace
}

// InNamespace returns the words that place an object in a namespace, or "" if ns is empty.
func InNamespace(ns string) string {
	if ns == "" {
		return ""
	}
	return " in namespace " + ns
}

// Singular returns the singular name of a key's kind.
func Singular(key state.Key) string {
	kind, _ := object.KindNamed(key.Kind)
	return kind.Singular
}

// Few lists up to three names and counts the rest.
func Few(names []string) string { return AtMost(names, 3) }

// AtMost lists up to limit distinct names in sorted order and counts the rest.
func AtMost(names []string, limit int) string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}

// Key returns the kind, the name and the namespace of an object.
func Key(key state.Key) string {
	return fmt.Sprintf("%s %q%s", Singular(key), key.Name, InNamespace(key.Namespace))
}
