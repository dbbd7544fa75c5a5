package compose

import (
	"slices"
	"strings"
)

// App returns the label app of an object: the name of its service's workload, or "".
func (o Object) App() string {
	app, _ := below(o.Fields, "metadata", "labels")["app"].(string)
	return app
}

// Named returns the name of the object.
func (o Object) Named() string {
	name, _ := below(o.Fields, "metadata")["name"].(string)
	return name
}

// name returns the object's kind and name: deployment/web.
func (o Object) name() string {
	kind, _ := o.Fields["kind"].(string)
	return strings.ToLower(kind) + "/" + o.Named()
}

// Mounts returns the Secrets, ConfigMaps and claims that a workload mounts, as in Document.Object.
func (o Object) Mounts() []string {
	var out []string
	volumes, _ := below(o.Fields, "spec", "template", "spec")["volumes"].([]any)
	for _, volume := range volumes {
		for source, key := range map[string]string{"secret": "secretName", "configMap": "name", "persistentVolumeClaim": "claimName"} {
			if name, ok := below(volume, source)[key].(string); ok {
				out = append(out, strings.ToLower(source)+"/"+name)
			}
		}
	}
	return out
}

// mountedData returns the sorted contents of the files that a workload mounts from Secrets and
// ConfigMaps. It does not depend on the names of those objects, or on modes and owners.
func (m *Manifest) mountedData(workload Object) []string {
	var out []string
	mounts := workload.Mounts()
	for _, o := range m.Objects {
		if !slices.Contains(mounts, o.name()) {
			continue
		}
		for _, section := range []string{"data", "binaryData"} {
			for _, value := range below(o.Fields, section) {
				text, _ := value.(string)
				out = append(out, text)
			}
		}
	}
	slices.Sort(out)
	return out
}

// below returns the object at a path within value, or nil.
func below(value any, path ...string) object {
	in, _ := value.(object)
	for _, name := range path {
		in, _ = in[name].(object)
	}
	return in
}
