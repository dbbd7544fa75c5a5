package manifest

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// A leaf is a user-settable value of an object: a scalar, or a list that is always replaced as a
// whole.
type leaf struct {
	at   string // path as shown in errors: spec.template.spec.containers[0].image
	text string // JSON encoding
}

// pathSeparator separates the elements of a leaf's path.
const pathSeparator = "\x00"

// leafValues returns the user-settable values of obj, keyed by path. Path elements use Kubernetes'
// fieldsV1 syntax: "f:spec", `k:{"name":"web"}`.
func leafValues(obj object.Object) (map[string]leaf, error) {
	enc, err := object.EncodePlaintext(obj)
	if err != nil {
		return nil, err
	}
	var body map[string]any
	if err := object.DecodeMap(enc.GetBody(), &body); err != nil {
		return nil, err
	}
	meta, _ := body["metadata"].(map[string]any)
	annotations, _ := meta["annotations"].(map[string]any)
	maps.DeleteFunc(annotations, func(key string, _ any) bool { return object.IsClusterAnnotation(key) })
	maps.DeleteFunc(meta, func(name string, _ any) bool { return name != "labels" && name != "annotations" })
	for _, name := range []string{"apiVersion", "kind", "status"} {
		delete(body, name)
	}
	out := make(map[string]leaf)
	for name, field := range body {
		if err := flatten(out, field, "f:"+name, name, name); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func flatten(out map[string]leaf, v any, path, at, name string) error {
	switch v := v.(type) {
	case map[string]any:
		for key, field := range v {
			if err := flatten(out, field, path+pathSeparator+"f:"+key, schema.Keyed(at, key), key); err != nil {
				return err
			}
		}
		if len(v) > 0 || strings.Count(path, pathSeparator) == 0 || path == "f:metadata"+pathSeparator+"f:annotations" {
			return nil
		}
	case []any:
		if keys := itemKeys(name, v); keys != nil {
			for i, item := range v {
				if err := flatten(out, item, path+pathSeparator+keys[i], schema.Indexed(at, i), ""); err != nil {
					return err
				}
			}
			return nil
		}
	}
	text, err := json.Marshal(v)
	out[path] = leaf{at: at, text: string(text)}
	return err
}

// listKeys maps the name of a list to the fields that identify its items, as in Kubernetes. Other
// lists are atomic, which means that they are replaced as a whole.
var listKeys = map[string][]string{
	"containers": {"name"}, "initContainers": {"name"}, "env": {"name"}, "volumes": {"name"}, "imagePullSecrets": {"name"},
	"volumeMounts": {"mountPath"}, "volumeDevices": {"devicePath"}, "hostAliases": {"ip"},
	"ports": {"containerPort", "port", "protocol"},
}

// itemKeys returns the path element for each item of a list, or nil if the list is atomic.
func itemKeys(list string, items []any) []string {
	names := listKeys[list]
	out := make([]string, 0, len(items))
	for _, item := range items {
		fields, _ := item.(map[string]any)
		key := make(map[string]any)
		for _, name := range names {
			if value, ok := fields[name]; ok {
				key[name] = value
			}
		}
		if list == "ports" && fields != nil && key["protocol"] == nil {
			key["protocol"] = "TCP" // the key must not change when the default is filled in
		}
		text, err := json.Marshal(key)
		if err != nil || len(key) == 0 || slices.Contains(out, "k:"+string(text)) {
			return nil
		}
		out = append(out, "k:"+string(text))
	}
	if len(out) == 0 {
		return nil
	}
	return out
}
