package compose

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

// Only a project of an earlier release keeps its mounts, because an unchanged file restarts nothing.
func TestOptionsOfMountsFollowDocker(t *testing.T) {
	t.Parallel()
	const text = `
services:
  web: {image: web, shm_size: 10m, volumes: ["photos:/photos"]}
volumes:
  photos: {driver_opts: {type: none, o: "bind,ro", device: /srv/photos}}
`
	for _, isEarlier := range []bool{false, true} {
		m := mustConvert(t, networkOptions(text, &StoredNetwork{HasWorkloads: isEarlier}))
		template := fmt.Sprint(nestedObject(workloadFields(m)["web"], "spec", "template"))

		for _, fixed := range []string{"readOnly:true", "mode=1777"} {
			if strings.Contains(template, fixed) == isEarlier {
				t.Errorf("earlier release = %v: wrong presence of %s in %s", isEarlier, fixed, template)
			}
		}
		if warnings := formatNotes("warning", m.Warnings); strings.Contains(warnings, "writable despite its option ro") != isEarlier {
			t.Errorf("earlier release = %v: the warnings are %q", isEarlier, warnings)
		}
	}
}

func TestUndeletedVolumeOfAnImageIsMountedAgain(t *testing.T) {
	t.Parallel()
	first := preferredName(anonymousSource("db", "/var/log/postgresql"))
	mounted := func(stored ...StoredClaim) string {
		options := networkOptions("services: {db: {image: db}}", nil)
		options.Inspect = inspectStable
		options.Stored = func(context.Context, string) (*Stored, error) { return &Stored{Claims: stored}, nil }
		return mustConvert(t, options).Claims[0].Name
	}

	if got := mounted(StoredClaim{Name: first}); got != first {
		t.Errorf("the service mounts %s, want the undeleted %s", got, first)
	}
	if got := mounted(StoredClaim{Name: first, Deleted: true}); got == first {
		t.Errorf("the service mounts %s, which is still deleted", got)
	}
}
