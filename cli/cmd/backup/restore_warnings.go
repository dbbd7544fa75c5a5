package backup

import (
	"github.com/skein-dev/skein/internal/text/fold"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// foldWarnings merges the warnings that repeat themselves for the namespaces of many objects.
func foldWarnings(warnings []string, objects []*skeinv1.Applied) (folded []string) {
	namespaces := map[string]bool{}
	for _, applied := range objects {
		if namespace := applied.GetObject().GetNamespace(); namespace != "" {
			namespaces[namespace] = true
		}
	}

	for _, group := range fold.Groups(fold.Messages(warnings), func(name string) bool { return namespaces[name] }) {
		text := warnings[group.First]
		if len(group.Others) > 0 {
			text += "; and " + group.Summary
		}
		folded = append(folded, text)
	}
	return folded
}
