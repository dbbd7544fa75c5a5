package kind

import (
	"strconv"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ClipTo shortens a text to so many bytes.
func ClipTo(s string, most int) string {
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

// TableOptions say how a table is drawn, and what it shows beyond its rows.
type TableOptions struct {
	Wide       bool
	Namespaces bool // a column with the namespace, for kinds that have one
	Now        time.Time
	// PodsOn counts the Pods on a node. Without it the column shows nothing.
	PodsOn func(node string) int
	// Holders counts the nodes that have an image. Without it the column shows
	// nothing.
	Holders func(digest string) int
	// RevisionSpec returns the Pod spec of a Revision, or nil. Without it, a workload that was
	// rolled back shows its own template.
	RevisionSpec func(namespace, name string) *corev1.PodSpec
}

// Columns whose cells are times in RFC 3339, which the client shows as an age.
const (
	ColumnAge      = "AGE"
	ColumnLastSeen = "LAST SEEN"
)

// None stands in a cell for what is not there.
const None = "<none>"

// A Column is one column of a kind's table.
type Column struct {
	Name string
	Wide bool
	Cell func(Object, *TableOptions) string
}

// ColumnOf is a column whose cells are made from the kind's own type.
type ColumnOf[T any] struct {
	Name string
	Wide bool
	Cell func(*T, *TableOptions) string
}

// Stamp returns a time for a column of ages.
func Stamp(t time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return t.UTC().Format(time.RFC3339)
}

// OrNone returns what a cell shows for a text that may be empty.
func OrNone(s string) string {
	if s == "" {
		return None
	}
	return s
}

// Deref reads a number of replicas.
func Deref(p *int32) int32 {
	if p == nil {
		return 1 // what Kubernetes means by an absent number of replicas
	}
	return *p
}

// Itoa writes a number for a cell.
func Itoa(n int32) string { return strconv.Itoa(int(n)) }

// Containers lists what is said of each container, separated by commas.
func Containers(s *corev1.PodSpec, of func(*corev1.Container) string) string {
	out := make([]string, len(s.Containers))
	for i := range s.Containers {
		out[i] = of(&s.Containers[i])
	}
	return strings.Join(out, ",")
}

// Images lists the images of the containers, separated by commas.
func Images(s *corev1.PodSpec) string {
	return Containers(s, func(c *corev1.Container) string { return c.Image })
}

// ControllerName returns the name of the object's owner.
func ControllerName(obj metav1.Object) string {
	if ref := metav1.GetControllerOfNoCopy(obj); ref != nil {
		return ref.Name
	}
	return ""
}

// ShortDigest returns as much of a digest as tells it from others.
func ShortDigest(d string) string {
	_, hex, ok := strings.Cut(d, ":")
	if !ok || len(hex) < 12 {
		return OrNone(d)
	}
	return hex[:12]
}

// OneLine keeps a table's row in its line.
func OneLine(s string) string {
	return strings.Join(strings.FieldsFunc(s, unicode.IsControl), " ")
}
