package clusterbackups

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// A renamer moves objects to another namespace, together with their references to their own
// namespace. A reference that stayed would connect the copy to the original.
type renamer struct {
	from, into string
	names      serviceNames
	project    bool // the namespace holds a Compose project
}

const (
	labelPartOf           = "app.kubernetes.io/part-of" // of a Compose project; equals the namespace
	annotationComposeFile = "com.docker.compose.project.config_files"
	annotationHelmRelease = "meta.helm.sh/release-namespace"
	// A label with this prefix admits a Pod to a Compose network of any project.
	labelSharedNetwork = "network.compose.skein.dev/"
	labelNamedNetworks = labelSharedNetwork + "by-name"
)

func newRenamer(list objects, from, into string) renamer {
	n := renamer{from: from, into: into, names: serviceNamesOf(list)}
	for _, ns := range all[*corev1.Namespace](list) {
		_, n.project = ns.Annotations[annotationComposeFile]
	}
	return n
}

// rename returns a moved copy of obj, and describes the changes that the user should know about.
func (n *renamer) rename(obj object.Object) (object.Object, []string, error) {
	encoded, err := object.EncodePlaintext(obj)
	if err != nil {
		return nil, nil, err
	}
	var fields map[string]any
	if err := object.DecodeMap(encoded.GetBody(), &fields); err != nil {
		return nil, nil, err
	}
	changes := map[string]bool{}
	body, err := json.Marshal(n.value("", "", fields, changes))
	if err != nil {
		return nil, nil, err
	}
	out := object.KindOf(obj).New()
	if err := json.Unmarshal(body, out); err != nil {
		return nil, nil, err
	}
	if secret, ok := out.(*corev1.Secret); ok {
		for key, value := range secret.Data {
			if utf8.Valid(value) {
				secret.Data[key] = []byte(n.hosts(key, string(value), changes))
			}
		}
	}
	if out.GetNamespace() == "" {
		out.SetName(n.into)
	} else {
		out.SetNamespace(n.into)
	}
	delete(out.GetAnnotations(), corev1.LastAppliedConfigAnnotation)
	return out, slices.Sorted(maps.Keys(changes)), nil
}

// value renames the references in the JSON value of a field. name is the user's name for the value,
// such as that of a variable, or else the field.
func (n *renamer) value(field, name string, v any, changes map[string]bool) any {
	switch v := v.(type) {
	case []any:
		for i := range v {
			v[i] = n.value(field, nameOfItem(name, v[:i]), v[i], changes)
		}
	case map[string]any:
		variable, _ := v["name"].(string)
		for key := range v {
			switch {
			case field == "labels" && strings.HasPrefix(key, labelSharedNetwork) && key != labelNamedNetworks:
				delete(v, key)
			case field == "data": // the keys are the user's
				v[key] = n.value(field, key, v[key], changes)
			case key == "value" && variable != "":
				v[key] = n.value(key, variable, v[key], changes)
			default:
				v[key] = n.value(key, key, v[key], changes)
			}
		}
	case string:
		return n.text(field, name, v, changes)
	}
	return v
}

var longFlag = regexp.MustCompile(`^--[a-z][a-z.-]*$`)

// nameOfItem returns the name of the item that follows earlier in a list: the flag that precedes it,
// or else the name of the list.
func nameOfItem(list string, earlier []any) string {
	if len(earlier) == 0 {
		return list
	}
	if flag, _ := earlier[len(earlier)-1].(string); longFlag.MatchString(flag) {
		return flag
	}
	return list
}

func (n *renamer) text(field, name, text string, changes map[string]bool) string {
	switch field {
	case "value", "command", "args", "data", "externalName", podspec.AnnotationLinks:
		return n.hosts(name, text, changes)
	case corev1.LabelMetadataName, annotationHelmRelease, "namespaces", labelPartOf:
		if text == n.from && (n.project || field != labelPartOf) {
			return n.into
		}
	case podspec.AnnotationNetworks, networking.AnnotationNetworkNames, networking.AnnotationNetworkAddresses:
		return n.networks(text, changes)
	case backup.AnnotationSchedule, backup.AnnotationVerify:
		const never = "never"
		if text != never {
			changes["set "+field+" to "+never] = true
		}
		return never
	}
	return text
}

// networks renames the Compose networks in a list of NETWORK or NETWORK/VALUE. Projects that use the
// same network resolve each other's services, so the copy gets its own networks.
func (n *renamer) networks(list string, changes map[string]bool) string {
	entries := podspec.SplitList(list)
	for i, entry := range entries {
		name, own := strings.CutPrefix(entry, n.from+"_")
		entries[i] = n.into + "_" + name
		if !own {
			network, _, _ := strings.Cut(entry, "/")
			changes["detached from the shared network "+network] = true
		}
	}
	return strings.Join(entries, ",")
}
