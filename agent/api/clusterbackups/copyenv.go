package clusterbackups

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// labelComposeEnv marks the Secrets in which a Compose project keeps the values from .env, env_file
// and the shell.
const labelComposeEnv = "compose.skein.dev/env"

// envWarnings returns a warning if the objects of a copy include such values.
func (c *copier) envWarnings(copied objects) []string {
	if !slices.ContainsFunc(all[*corev1.Secret](copied), func(s *corev1.Secret) bool { return s.Labels[labelComposeEnv] != "" }) {
		return nil
	}
	return []string{fmt.Sprintf("the copy gets the values that %s has from .env, env_file and the shell, such as passwords and API keys; "+
		`its services can use them, and so can anyone who may edit %s; to replace them, run "skein apply -f FILE -p %[2]s" with other values`, c.from, c.into)}
}
