package networking

import (
	"regexp"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// AnnotationNames holds a Service's DNS aliases, separated by commas. Unlike the Service's own
// name, they may contain underscores and dots, as Compose names do.
const AnnotationNames = "skein.dev/names"

// maxNames is the maximum number of aliases per Service.
const maxNames = 50

var aliasPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?)*$`)
})

// NamesOf returns a Service's aliases.
func NamesOf(s *corev1.Service) []string {
	if s.Annotations[AnnotationNames] == "" {
		return nil
	}
	return strings.Split(s.Annotations[AnnotationNames], ",")
}

func validateNames(p *schema.Problems, s *corev1.Service) {
	path := schema.Keyed("metadata.annotations", AnnotationNames)
	names := NamesOf(s)
	if len(names) > maxNames {
		p.Add(path, "has %d names; the limit is %d", len(names), maxNames)
	}
	for _, name := range names {
		if len(name) > 200 || !aliasPattern().MatchString(name) {
			p.Hint(path, "use names such as api_server, separated by commas", "%q is not a valid name", schema.Clip(name))
		}
	}
}
