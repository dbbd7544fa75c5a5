package compose

import (
	"slices"
	"strings"
)

// App returns the value of the object's app label, or "". The value is the name of the workload
// that the object belongs to.
func (o Object) App() string {
	app, _ := nestedObject(o.Fields, "metadata", "labels")["app"].(string)
	return app
}

// Name returns the name of the object.
func (o Object) Name() string {
	name, _ := nestedObject(o.Fields, "metadata")["name"].(string)
	return name
}

// ref returns the object's kind and name, such as deployment/web.
func (o Object) ref() string {
	kind, _ := o.Fields["kind"].(string)
	return strings.ToLower(kind) + "/" + o.Name()
}

// Mounts returns the Secrets, ConfigMaps and claims that a workload mounts, in the form KIND/NAME
// that Document.Object uses.
func (o Object) Mounts() []string {
	var out []string
	volumes, _ := nestedObject(o.Template(), "spec")["volumes"].([]any)
	for _, volume := range volumes {
		for source, key := range map[string]string{"secret": "secretName", "configMap": "name", "persistentVolumeClaim": "claimName"} {
			if name, ok := nestedObject(volume, source)[key].(string); ok {
				out = append(out, strings.ToLower(source)+"/"+name)
			}
		}
	}
	return out
}

// mountedData returns the sorted contents of the files that a workload mounts from Secrets and
// ConfigMaps. The result does not depend on the names of those objects, or on file modes and
// owners.
func (m *Manifest) mountedData(workload Object) []string {
	var out []string
	mounts := workload.Mounts()
	for _, o := range m.Objects {
		if !slices.Contains(mounts, o.ref()) {
			continue
		}
		for _, section := range []string{"data", "binaryData"} {
			for _, value := range nestedObject(o.Fields, section) {
				text, _ := value.(string)
				out = append(out, text)
			}
		}
	}
	slices.Sort(out)
	return out
}

// nestedObject returns the object at a path within value, or nil.
func nestedObject(value any, path ...string) object {
	current, _ := value.(object)
	for _, name := range path {
		current, _ = current[name].(object)
	}
	return current
}
