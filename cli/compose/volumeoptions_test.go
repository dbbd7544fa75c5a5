package compose

import (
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
