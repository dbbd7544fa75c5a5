// Package hostpaths defines the annotations and the condition that protect a service from starting on an
// empty directory when a disk of its node is not mounted.
package hostpaths

import (
	"slices"
	"strings"
)

const (
	// AnnotationRequired lists the host paths that nodes must not create for the Pods of a Namespace, one
	// on each line. In a Pod template, it would restart existing services, and let one service create
	// the path for which another is waiting.
	AnnotationRequired = "compose.skein.dev/required-host-paths"

	// ConditionVanished is true on a Pod that mounts a host path whose files have vanished. It is false
	// if the node has created a new path for a Compose service, and otherwise absent.
	ConditionVanished = "skein.dev/HostPathVanished"
	// AnnotationAccept is a Unix time on a Pod. It ends ConditionVanished, and the wait of containers, for
	// the paths that had vanished by then.
	AnnotationAccept = "node.skein.dev/accept-host-paths"
)

// FormatList returns the value of an annotation that lists paths.
func FormatList(paths []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(paths))), "\n")
}

// Required returns the paths in the AnnotationRequired of a Namespace.
func Required(annotations map[string]string) []string {
	return parseList(annotations[AnnotationRequired])
}

func parseList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

// Within reports whether path is dir or below it. Both must be clean.
func Within(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }
