package kind

import (
	"strconv"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ClipTo truncates s to limit bytes and appends "..." if it was longer.
func ClipTo(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "..."
}

// TableOptions control how a table is rendered and supply the data that is not in its rows.
type TableOptions struct {
	Wide       bool
	Namespaces bool // add a namespace column for namespaced kinds
	Now        time.Time
	// PodsOn counts the Pods on a node. If it is nil, the column is blank.
	PodsOn func(node string) int
	// Holders counts the nodes that have an image. If it is nil, the column is blank.
	Holders func(digest string) int
	// RevisionSpec returns the Pod spec of a Revision, or nil. If the field is nil, a workload that
	// was rolled back shows its template instead of the running Revision.
	RevisionSpec func(namespace, name string) *corev1.PodSpec
}

// Columns whose cells hold RFC 3339 times, which the client displays as ages.
const (
	ColumnAge      = "AGE"
	ColumnLastSeen = "LAST SEEN"
)

// None is the cell text for a missing value.
const None = "<none>"

// A Column is one column of a kind's table.
type Column struct {
	Name string
	Wide bool
	Cell func(Object, *TableOptions) string
}

// ColumnOf is a Column whose cell function takes the kind's concrete type.
type ColumnOf[T any] struct {
	Name string
	Wide bool
	Cell func(*T, *TableOptions) string
}

// Stamp formats a time for an age column.
func Stamp(t time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return t.UTC().Format(time.RFC3339)
}

// OrNone returns s, or None if s is empty.
func OrNone(s string) string {
	if s == "" {
		return None
	}
	return s
}

// Deref returns the value of a replica count, or 1 if it is nil.
func Deref(p *int32) int32 {
	if p == nil {
		return 1 // Kubernetes' default
	}
	return *p
}

// Itoa formats a number for a cell.
func Itoa(n int32) string { return strconv.Itoa(int(n)) }

// Containers applies field to each container and joins the results with commas.
func Containers(s *corev1.PodSpec, field func(*corev1.Container) string) string {
	out := make([]string, len(s.Containers))
	for i := range s.Containers {
		out[i] = field(&s.Containers[i])
	}
	return strings.Join(out, ",")
}

// Images returns the containers' images, separated by commas.
func Images(s *corev1.PodSpec) string {
	return Containers(s, func(c *corev1.Container) string { return c.Image })
}

// ControllerName returns the name of the object's controller, or "".
func ControllerName(obj metav1.Object) string {
	if ref := metav1.GetControllerOfNoCopy(obj); ref != nil {
		return ref.Name
	}
	return ""
}

// ShortDigest abbreviates a digest to 12 hex digits.
func ShortDigest(d string) string {
	_, hex, ok := strings.Cut(d, ":")
	if !ok || len(hex) < 12 {
		return OrNone(d)
	}
	return hex[:12]
}

// OneLine replaces control characters with spaces so that s fits on one table row.
func OneLine(s string) string {
	return strings.Join(strings.FieldsFunc(s, unicode.IsControl), " ")
}
