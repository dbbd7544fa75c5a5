package clusterbackups

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/release"
)

// envWarnings returns a warning if the objects of a copy include the values that a Compose project
// has from .env, env_file and the shell.
func (c *copier) envWarnings(copied objects) []string {
	if !slices.ContainsFunc(all[*corev1.Secret](copied), func(s *corev1.Secret) bool { return s.Labels[release.LabelEnv] != "" }) {
		return nil
	}
	return []string{fmt.Sprintf("the copy gets the values that %s has from .env, env_file and the shell, such as passwords and API keys; "+
		`its services can use them, and so can anyone who may edit %s; to replace them, run "skein apply -f FILE -p %[2]s" with other values`, c.from, c.into)}
}
