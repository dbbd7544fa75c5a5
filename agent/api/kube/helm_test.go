package kube_test

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
)

// helmSecret returns the Secret in which Helm stores a revision of a release.
func helmSecret(t *testing.T, release string, revision int, status, manifest string) string {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if err := errors.Join(json.NewEncoder(w).Encode(map[string]string{"manifest": manifest}), w.Close()); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`{metadata: {name: sh.helm.release.v1.%s.v%d, labels: {owner: helm, status: %s}}, stringData: {release: %q}}`,
		release, revision, status, base64.StdEncoding.EncodeToString(packed.Bytes()))
}

func TestHelmKeepsObjectThatChangesItsGroup(t *testing.T) {
	const old, current = "extensions/v1beta1", "networking.k8s.io/v1"
	k := apitest.New(t).Kube("")
	for _, tt := range []struct {
		name             string
		statuses         []string // of revisions 9 and 10
		inChart, deleted string   // API versions
		nameInChart      string   // if it differs
		kept             bool
	}{
		{name: "upgrade", statuses: []string{"deployed", "pending-upgrade"}, inChart: current, deleted: old, kept: true},
		{name: "rollback", statuses: []string{"deployed", "pending-rollback"}, inChart: old, deleted: current, kept: true},
		{name: "same-group", statuses: []string{"deployed", "pending-upgrade"}, inChart: current, deleted: current},
		{name: "renamed", statuses: []string{"deployed", "pending-upgrade"}, inChart: current, deleted: old, nameInChart: "-2"},
		{name: "finished", statuses: []string{"pending-upgrade", "deployed"}, inChart: current, deleted: old},
		{name: "no-release", deleted: old},
	} {
		for i, status := range tt.statuses {
			manifest := fmt.Sprintf("---\n# Source: a.yaml\napiVersion: %s\nkind: NetworkPolicy\nmetadata:\n  name: %s\n", tt.inChart, tt.name+tt.nameInChart)
			k.Do("POST", "/api/v1/namespaces/default/secrets", helmSecret(t, tt.name, 9+i, status, manifest)).Want(201)
		}
		policies := func(version string) string { return "/apis/" + version + "/namespaces/default/networkpolicies" }
		k.Do("POST", policies(current), fmt.Sprintf(`{metadata: {name: %s, annotations: {meta.helm.sh/release-name: %[1]s, meta.helm.sh/release-namespace: default}}, spec: {podSelector: {}}}`, tt.name)).Want(201)

		response := k.Do("DELETE", policies(tt.deleted)+"/"+tt.name, "")
		response.Want(200)
		warned := strings.Contains(response.Header.Get("Warning"), "was not deleted")
		if kept := k.Do("GET", policies(current)+"/"+tt.name, "").Code == 200; kept != tt.kept || warned != tt.kept {
			t.Errorf("%s: kept = %t and warned = %t, want %t", tt.name, kept, warned, tt.kept)
		}
	}
}
