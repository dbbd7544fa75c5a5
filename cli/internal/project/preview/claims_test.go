package preview

import (
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestMatchClaims(t *testing.T) {
	var stored []sourceClaim
	for name, source := range map[string]string{
		"data": "none", "data-1a2b": "volume:data", "logs": "volume:logs", "dir-old": "dir:uploads",
		"anon-db": "anonymous:db:/var/lib/db", "legacy": "", "archive": "", "cache": "volume:other",
	} {
		stored = append(stored, sourceClaim{Metadata: metav1.ObjectMeta{Name: name, Annotations: map[string]string{compose.SourceAnnotation: source}}})
	}

	project := &compose.Manifest{
		Claims: []compose.Claim{
			{Name: "data", Source: "volume:data"},
			{Name: "shop-logs", Source: "name:shop_logs"},
			{Name: "dir-uploads", Source: "dir:uploads"},
			{Name: "anon-db", Source: "anonymous:db:/var/lib/db"},
			{Name: "legacy", Source: "volume:legacy"},
			{Name: "cache", Source: "volume:cache"},
			{Name: "new", Source: "volume:new"},
		},
		External: []compose.External{{Kind: "persistentvolumeclaim", Name: "archive"}, {Kind: "secret", Name: "logs"}},
	}

	got := map[string]string{}
	for _, m := range matchClaims(project, "shop", stored) {
		got[m.claim] = m.from.Metadata.Name
	}

	want := map[string]string{
		"data": "data-1a2b", "shop-logs": "logs", "dir-uploads": "dir-old", "anon-db": "anon-db", "legacy": "legacy", "archive": "archive",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the source's claims (-want +got):\n%s", diff)
	}
}

func TestMatchByMount(t *testing.T) {
	// workload mounts its claims at /0, /1 and so on.
	workload := func(claims ...string) []compose.Object {
		var volumes, mounts []any
		for i, claim := range claims {
			volumes = append(volumes, map[string]any{"name": claim, "persistentVolumeClaim": map[string]any{"claimName": claim}})
			mounts = append(mounts, map[string]any{"name": claim, "mountPath": "/" + strconv.Itoa(i)})
		}
		pod := map[string]any{"volumes": volumes, "containers": []any{map[string]any{"name": "db", "volumeMounts": mounts}}}
		return []compose.Object{{Fields: map[string]any{"kind": "Deployment", "spec": map[string]any{"template": map[string]any{"spec": pod}}}}}
	}
	var stored []sourceClaim
	for name, source := range map[string]string{"data-prod": "name:data-prod", "old": "volume:old", "media-prod": ""} {
		stored = append(stored, sourceClaim{Metadata: metav1.ObjectMeta{Name: name, Annotations: map[string]string{compose.SourceAnnotation: source}}})
	}
	project := &compose.Manifest{
		Objects:  workload("data-pr", "new", "media-pr"),
		Claims:   []compose.Claim{{Name: "data-pr", Source: "name:data-pr"}, {Name: "new", Source: "volume:new"}},
		External: []compose.External{{Kind: "persistentvolumeclaim", Name: "media-pr"}},
	}

	got := map[string]string{}
	for _, m := range matchByMount(nil, project, stored, workload("data-prod", "old", "media-prod")) {
		got[m.claim] = m.from.Metadata.Name
	}

	// A volume with a new key would start empty in the source too.
	if diff := cmp.Diff(map[string]string{"data-pr": "data-prod", "media-pr": "media-prod"}, got); diff != "" {
		t.Errorf("the source's claims (-want +got):\n%s", diff)
	}
}

func TestClaimOfAPathInPlaceIsNotCopied(t *testing.T) {
	var stored []sourceClaim
	for _, name := range []string{"dir-returned", "dir-converted", "data"} {
		stored = append(stored, sourceClaim{Metadata: metav1.ObjectMeta{Name: name}})
	}
	placed := &inplace.Placement{Status: inplace.Status{Volumes: []inplace.Volume{{Path: "/srv/converted", Claim: "dir-converted"}}}}

	var got []string
	for _, claim := range withoutOutdated(stored, placed) {
		got = append(got, claim.Metadata.Name)
	}
	if diff := cmp.Diff([]string{"dir-converted", "data"}, got); diff != "" {
		t.Errorf("the claims to copy (-want +got):\n%s", diff)
	}
}
