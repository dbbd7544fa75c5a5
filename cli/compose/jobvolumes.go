package compose

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/mountopts"
)

// withVolumesOf returns a Pod template with the volumes of a stored one, if both mount the same
// things. How a mount is stored depends on the converter and on other services, and a completed Job
// must not run again when that changes.
func withVolumesOf(template, stored object) object {
	spec, old := maps.Clone(below(template, "spec")), below(stored, "spec")
	for _, list := range []string{"containers", "initContainers"} {
		containers, _ := spec[list].([]any)
		oldContainers, _ := old[list].([]any)
		if len(containers) != len(oldContainers) {
			return template
		}
		containers = slices.Clone(containers)
		for i := range containers {
			if !sameMounts(mountedBy(containers[i], spec), mountedBy(oldContainers[i], old)) {
				return template
			}
			containers[i] = withFieldsOf(below(containers[i]), below(oldContainers[i]), "volumeMounts")
		}
		put(spec, list, containers)
	}
	meta := maps.Clone(below(template, "metadata"))
	annotations := withFieldsOf(below(meta, "annotations"), below(stored, "metadata", "annotations"), fileOwners, imageFilesAnnotation, mountopts.Annotation)
	delete(meta, "annotations")
	put(meta, "annotations", annotations)
	out := maps.Clone(template)
	out["metadata"], out["spec"] = meta, withFieldsOf(spec, old, "volumes")
	return out
}

// withFieldsOf returns a copy of o in which some fields are as in other.
func withFieldsOf(o, other object, fields ...string) object {
	out := object{}
	maps.Copy(out, o)
	for _, name := range fields {
		delete(out, name)
		if value, ok := other[name]; ok {
			out[name] = value
		}
	}
	return out
}

// A mounted describes what a container has at one path.
type mounted struct {
	kind, id string
	readOnly bool
}

func mountedBy(container any, spec object) map[string]mounted {
	out := map[string]mounted{}
	volumes, _ := spec["volumes"].([]any)
	mounts, _ := below(container)["volumeMounts"].([]any)
	for _, mount := range mounts {
		m := below(mount)
		i := slices.IndexFunc(volumes, func(v any) bool { return below(v)["name"] == m["name"] })
		if i < 0 {
			continue
		}
		one := mounted{kind: "other", id: fmt.Sprint(below(volumes[i], "hostPath")["path"], below(volumes[i], "emptyDir")["sizeLimit"])}
		if files := filesOf(volumes[i]); files != nil {
			one = mounted{kind: "files", id: strings.Join(files[1:], " ")}
		} else if claim, ok := below(volumes[i], "persistentVolumeClaim")["claimName"].(string); ok {
			one = mounted{kind: "claim", id: claim}
		}
		one.id, one.readOnly = fmt.Sprint(one.id, ":", m["subPath"]), m["readOnly"] == true
		out[cleanTarget(fmt.Sprint(m["mountPath"]))] = one
	}
	return out
}

// sameMounts allows for local files that moved from a Secret to a claim, and for the claims that the
// converter adds by itself: anonymous volumes and nested roots.
func sameMounts(now, old map[string]mounted) bool {
	for target, was := range old {
		is, ok := now[target]
		if !ok || is != was && (was.kind != "files" || is.kind != "claim" || is.readOnly != was.readOnly) {
			return false
		}
	}
	for target, is := range now {
		_, known := old[target]
		nested := slices.ContainsFunc(sortedKeys(old), func(outer string) bool { return strings.HasPrefix(target, outer+"/") })
		if !known && (is.kind != "claim" || !nested && !strings.HasPrefix(is.id, "anon-")) {
			return false
		}
	}
	return true
}
