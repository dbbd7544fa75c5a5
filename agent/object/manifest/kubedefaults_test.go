package manifest

import (
	"fmt"
	"strings"
	"testing"
)

func TestUpdateIgnoresKubernetesDefaults(t *testing.T) {
	t.Parallel()
	const (
		terse    = `{containers: [{name: c, image: "a:1"}]}`
		explicit = `{dnsPolicy: ClusterFirst, schedulerName: default-scheduler, securityContext: {}, serviceAccount: default,
  serviceAccountName: default, enableServiceLinks: true,
  containers: [{name: c, image: "a:1", terminationMessagePath: /dev/termination-log, terminationMessagePolicy: File}]}`
		template = `selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: %s}`
		claims   = `volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]`
	)
	for kind, text := range map[string]string{
		"Pod":         `{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: %s}`,
		"Deployment":  `{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {` + template + `}}`,
		"StatefulSet": `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, spec: {serviceName: a, ` + claims + `, ` + template + `}}`,
	} {
		for _, tt := range []struct{ name, first, second, want string }{
			{"defaults added", terse, explicit, Unchanged},
			{"defaults removed", explicit, terse, Unchanged},
			{"new image", terse, strings.Replace(explicit, "a:1", "a:2", 1), Configured},
		} {
			_, got, err := parseOne(t, fmt.Sprintf(text, tt.second)).Update(stored(t, fmt.Sprintf(text, tt.first)))
			if err != nil || got != tt.want {
				t.Errorf("%s, %s: Update() = %q, %v; want %q", kind, tt.name, got, err, tt.want)
			}
		}
		// Releases have stored such templates, so their hashes must not change.
		if body := string(stored(t, fmt.Sprintf(text, explicit)).Body); !strings.Contains(body, `"dnsPolicy":"ClusterFirst"`) {
			t.Errorf("%s was stored without its explicit defaults: %s", kind, body)
		}
	}
}
