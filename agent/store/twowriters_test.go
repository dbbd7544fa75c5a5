package store

import (
	"strings"
	"testing"
)

func TestTwoWritersWarning(t *testing.T) {
	t.Parallel()
	const deployment = "---\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, " +
		"spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}]}}}}\n"
	with := func(old, changed string) []string {
		return []string{strings.Replace(dataClaim+deployment, old, changed, 1)}
	}
	for name, tt := range map[string]struct {
		applies  []string
		warnings int
	}{
		"together":         {[]string{dataClaim + deployment}, 1},
		"applied again":    {[]string{dataClaim + deployment, dataClaim + deployment}, 1},
		"claim first":      {[]string{dataClaim, deployment}, 1},
		"claim last":       {[]string{deployment, dataClaim}, 1},
		"no surge":         {with("selector:", "strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}, selector:"), 1},
		"Recreate":         {with("selector:", "strategy: {type: Recreate}, selector:"), 0},
		"exclusive":        {with("{labels:", "{annotations: {skein.dev/exclusive: 'true'}, labels:"), 0},
		"read-only mount":  {with("mountPath: /v", "mountPath: /v, readOnly: true"), 0},
		"read-only volume": {with("claimName: data", "claimName: data, readOnly: true"), 0},
		"ReadWriteOncePod": {with("ReadWriteOnce", "ReadWriteOncePod"), 0},
		"ReadWriteMany":    {with("ReadWriteOnce", "ReadWriteMany"), 0},
	} {
		s := newStore()
		all := ""
		for _, text := range tt.applies {
			done, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			for _, r := range done.Results {
				all += strings.Join(r.Warnings, "\n") + "\n"
			}
		}
		if got := strings.Count(all, "both write to the ReadWriteOnce claim data"); got != tt.warnings {
			t.Errorf("%s: %d warnings, want %d:\n%s", name, got, tt.warnings, all)
		}
	}
}
