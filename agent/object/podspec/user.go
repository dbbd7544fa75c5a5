package podspec

import (
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// AnnotationUser, followed by a container's name, sets that container's user on a Pod or template.
// The value uses the image's user and group names, such as "redis" or "www-data:www-data".
// Kubernetes only supports numeric IDs.
const AnnotationUser = "skein.dev/user."

var userPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,63})?$`)
})

// CheckUser validates a value of AnnotationUser.
func CheckUser(value string) error {
	if !userPattern().MatchString(value) {
		return errors.New("must be a user name or USER:GROUP")
	}
	return nil
}

// UserOf returns the named user that a container runs as, or "" if none is set.
func UserOf(annotations map[string]string, container string) string {
	return annotations[AnnotationUser+container]
}

// ValidateUsers rejects user annotations for containers that do not exist or that already set a
// numeric user.
func ValidateUsers(p *schema.Problems, annotations map[string]string, spec *corev1.PodSpec, path string) {
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		name, ok := strings.CutPrefix(key, AnnotationUser)
		if !ok {
			continue
		}
		all := slices.Concat(spec.InitContainers, spec.Containers)
		i := slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == name })
		switch {
		case i < 0:
			p.Add(schema.Keyed(path, key), "there is no container %q", schema.Clip(name))
		case all[i].SecurityContext != nil && all[i].SecurityContext.RunAsUser != nil:
			p.Hint(schema.Keyed(path, key), "remove one of them", "conflicts with the container's securityContext.runAsUser")
		}
	}
}

// SameUsers reports whether two sets of annotations set the same users.
func SameUsers(a, b map[string]string) bool { return samePrefixed(AnnotationUser, a, b) }

// samePrefixed reports whether a and b have the same annotations with the given prefix.
func samePrefixed(prefix string, a, b map[string]string) bool {
	pick := func(set map[string]string) map[string]string {
		out := map[string]string{}
		for k, v := range set {
			if strings.HasPrefix(k, prefix) {
				out[k] = v
			}
		}
		return out
	}
	return maps.Equal(pick(a), pick(b))
}
